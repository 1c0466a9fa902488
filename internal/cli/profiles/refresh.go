package profiles

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/cli/clierr"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/setup/profile"
	"github.com/concord-kv/concord/internal/text/quote"
	"github.com/concord-kv/concord/kv"
)

// probeTimeout is the time limit for testing an address in a profile. If no member advertises the
// address and it does not respond within this time, a refresh removes it from the profile.
const probeTimeout = 3 * time.Second

// runRefresh connects to the cluster of the named client profile, and saves the cluster's current
// addresses and ID in the profile.
func runRefresh(ctx context.Context, env *cmdutil.Env, sso *ssoOptions, name string, yes bool) error {
	old, err := load(name)
	if err != nil {
		return err
	}
	p, password, err := env.OverrideProfile(*old)
	if err != nil {
		return err
	}
	cfg, err := env.ProfileConfig(p, password)
	if err != nil {
		return err
	}
	members, err := findCluster(ctx, env, sso, &cfg, p)
	if err != nil {
		return clierr.ProfileError(p.Name, err)
	}
	if p.ID() != old.ID() {
		text := fmt.Sprintf("the cluster of the profile %s has the ID %v instead of %v, so it was restored or created again",
			p.Name, p.ID(), old.ID())
		if !yes && !env.Interactive() {
			return kv.WithNextStep(kv.Errorf(kv.FailedPrecondition, "%s; nothing was saved", text), "to accept the new cluster, add --yes")
		}
		if err := env.Confirm(ctx, text); err != nil {
			return err
		}
	}
	if err := confirmCredentials(ctx, env, old, p, yes); err != nil {
		return err
	}
	// Remove the outdated endpoints from the profile. An endpoint stays if a member of this cluster
	// advertises it or responds at it (for example, at a public address).
	cfg.ClusterID = p.ID()
	advertised := advertisedAddrs(cfg, p, members)
	p.Endpoints = slices.DeleteFunc(slices.Clone(p.Endpoints), func(addr string) bool {
		return !slices.Contains(advertised, addr) && !leadsToMember(ctx, cfg, addr, members)
	})
	addEndpoints(p, advertised)
	if err := ctx.Err(); err != nil || len(p.Endpoints) == 0 {
		return kv.Errorf(kv.Unavailable, "no address of the profile %s has responded; nothing was saved", p.Name)
	}
	if err := p.Save(); err != nil {
		return err
	}
	endReplacedLogin(ctx, env, old, p)
	_, err = fmt.Fprintf(env.Out, "Updated profile %s: %s\n", p.Name, strings.Join(p.Endpoints, ", "))
	return err
}

// findCluster connects to the cluster of the client profile p, updates p, and returns the members.
// It finds the cluster even if a restore or recovery has changed its ID. If it has to log in again,
// it stores the new token in cfg and p.
func findCluster(ctx context.Context, env *cmdutil.Env, sso *ssoOptions, cfg *client.Config, p *profile.Profile) (
	[]client.MemberStatus, error,
) {
	// First look for the cluster whose ID is saved in the profile. It may still run, even if a
	// restored copy with another ID has taken over one of its addresses.
	members, err := update(ctx, *cfg, p)
	hasOtherID := errors.Is(err, client.ErrOtherCluster)
	if hasOtherID {
		cfg.ClusterID = 0
		members, err = update(ctx, *cfg, p)
	}
	switch {
	case !errors.Is(err, kv.ErrInvalidAuthToken):
	case fromBrowser(p) && !sso.enabled && !output.IsTerminal(env.In): // a script must not wait for a browser
		return nil, usererr.WithHint(err, "The login has ended. To log in with a browser although there is no terminal, add --sso.")
	case fromBrowser(p) || sso.enabled:
		// The token is no longer valid, for example after a restore. Log in again through the
		// browser.
		cfg.Token = ""
		login, err := sso.logIn(ctx, env, *cfg)
		if err != nil {
			return nil, err
		}
		p.Token, cfg.Token = login.Token, login.Token
		return update(ctx, *cfg, p)
	case hasOtherID:
		return nil, usererr.WithHint(fmt.Errorf("the cluster has another ID, and does not have the token; nothing was saved: %w", err),
			"The cluster was created again, or restored from a backup without the token. Run 'concord profile rm "+
				quote.Shell(p.Name)+"', and 'concord login' with a new code of 'concord token create --login'.")
	}
	return members, err
}

// update requests the cluster's name, ID and CA certificates, and stores them in p. It returns the
// members of the cluster.
func update(ctx context.Context, cfg client.Config, p *profile.Profile) ([]client.MemberStatus, error) {
	c, err := client.New(cfg)
	if err != nil {
		return nil, err
	}
	defer c.Close()
	if err := describe(ctx, c, p); err != nil {
		return nil, err
	}
	// ClusterStatus below asks a single member, whose state can be outdated. So call Members first:
	// if there is a quorum, this linearizable read makes the member catch up.
	limited, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	_, _ = c.Members(limited)
	status, err := c.ClusterStatus(ctx)
	if err == nil && status.Cluster != p.ClusterID {
		err = kv.Errorf(kv.FailedPrecondition, "the endpoints belong to different clusters; specify one with --endpoints")
	}
	return status.Members, err
}

func advertisedAddrs(cfg client.Config, p *profile.Profile, members []client.MemberStatus) (advertised []string) {
	scheme := ""
	// Keep the prefix "https://". In a profile without TLS settings, it is the only thing that
	// turns TLS on.
	if cfg.LoadTLS == nil && strings.HasPrefix(p.Endpoints[0], "https://") {
		scheme = "https://"
	}
	for _, m := range members {
		for _, addr := range m.ClientAddrs {
			if !strings.Contains(addr, "://") {
				advertised = append(advertised, scheme+addr)
			}
		}
	}
	return advertised
}

// leadsToMember reports whether one of the members responds at addr. It checks who responds,
// because a removed member also responds until it stops.
func leadsToMember(ctx context.Context, cfg client.Config, addr string, members []client.MemberStatus) bool {
	cfg.Endpoints, cfg.Timeout = []string{addr}, probeTimeout
	c, err := client.New(cfg)
	if err != nil {
		return false
	}
	defer c.Close()
	status, err := c.ClusterStatus(ctx)
	return err == nil && slices.ContainsFunc(members, func(m client.MemberStatus) bool { return m.ID == status.Asked })
}

func addEndpoints(p *profile.Profile, advertised []string) {
	for _, addr := range advertised {
		if !slices.Contains(p.Endpoints, addr) {
			p.Endpoints = append(p.Endpoints, addr)
		}
	}
}
