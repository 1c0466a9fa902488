// Package profiles contains the commands that save, list and export profiles. A profile is a saved
// set of settings for connecting to a cluster.
package profiles

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/input/flagvalue"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/setup/certs"
	"github.com/concord-kv/concord/internal/setup/invitation"
	"github.com/concord-kv/concord/internal/setup/profile"
	"github.com/concord-kv/concord/internal/sys/envvar"
	"github.com/concord-kv/concord/internal/text/quote"
	"github.com/concord-kv/concord/kv"
)

// NewLoginCommand returns the command 'concord login'.
func NewLoginCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	cmd := &cobra.Command{
		Use: "login", Short: "Save the connection to a cluster as a profile",
		Long: "Save the addresses of a cluster, its authority and a token as a profile. Commands without\n" +
			"connection flags or variables then use this profile.\n\n" +
			"The command reads a login code of 'concord token create --login' from a prompt or from\n" +
			"standard input. --endpoints replaces the addresses in the code. With a flag for TLS or for\n" +
			"credentials, the command needs no code, and saves the flags. It never saves a password.\n" +
			"Clients try the addresses of a new profile in random order, unless you set --endpoint-order.\n\n" +
			"--sso opens a browser for a login at your company's identity provider. The first time, it\n" +
			"needs --endpoints, and --tls-ca for a private authority; later it uses the profile.\n" +
			"A new login ends the profile's previous one, also where that was exported.\n\n" +
			"The profile has the name of the cluster, or the name or path in --profile. If it already\n" +
			"has other valid credentials, the command asks before it replaces them; a script needs --yes.",
		Example: "  concord login\n  concord login --profile staging --endpoints n1:2379 --tls-ca ca.pem --user alice\n" +
			"  concord login --sso --endpoints n1:2379 --tls-ca ca.pem\n  concord login --refresh",
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) > 0 {
				return usererr.Usage(errors.New("'concord login' accepts no arguments, because other users of this machine can see them"),
					"Run 'concord login', and paste the code at the prompt.")
			}
			return nil
		},
	}
	env.AddConnectionFlags(cmd)
	flagvalue.OnEmpty(cmd.Flags(), flagvalue.Warn, "token") // for a cluster without authentication
	env.AddYesFlag(cmd.Flags())
	refresh := cmd.Flags().Bool("refresh", false, "update the addresses, the authorities and the cluster ID of an existing profile")
	var sso ssoOptions
	sso.addFlags(cmd)
	cmd.PreRun = nil // the profile may not exist yet
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		name := cmp.Or(cmd.Flags().Lookup("profile").Value.String(), os.Getenv(envvar.Profile))
		yes, _ := cmd.Flags().GetBool("yes") // the flag exists
		if sso.enabled && slices.ContainsFunc([]string{"user", "token", "token-file", "jwt-source"}, cmd.Flags().Changed) {
			return usererr.Usagef("--sso cannot be combined with other credentials")
		}
		if *refresh {
			return runRefresh(cmd.Context(), env, &sso, name, yes)
		}
		if sso.enabled {
			return sso.run(cmd.Context(), env, name, yes)
		}
		if cmd.Flags().Changed("issuer") || cmd.Flags().Changed("sso-port") {
			return usererr.Usagef("--issuer and --sso-port require --sso")
		}
		p, cfg, err := connection(env)
		if err != nil {
			return err
		}
		return saveLogin(cmd.Context(), env, p, cfg, name, yes)
	}
	return cmd
}

// saveLogin asks the cluster for its name, ID and CA certificates, adds them to the profile p, and
// saves p.
func saveLogin(ctx context.Context, env *cmdutil.Env, p *profile.Profile, cfg client.Config, name string, yes bool) error {
	c, err := client.New(cfg)
	if err != nil {
		return err
	}
	defer c.Close()
	if err := describe(ctx, c, p); err != nil {
		return loginError(err, !env.HasSecurityFlags() && !fromBrowser(p))
	}
	if fromBrowser(p) && p.ServerName == certs.MemberName { // as with a login code, the profile survives the loss of a member
		status, _ := c.ClusterStatus(ctx) // after an error, the profile has only the addresses that the user has specified
		addEndpoints(p, advertisedAddrs(cfg, p, status.Members))
	}
	p.Name = name
	if name == "" {
		p.Name = p.Cluster
		if profile.CheckName(p.Name) != nil {
			p.Name = "default"
		}
	}
	if p.Path, err = profile.PathOf(p.Name); err != nil {
		return err
	}
	old, err := replacedProfile(p)
	if err == nil && old != nil {
		err = confirmCredentials(ctx, env, old, p, yes)
	}
	if err != nil {
		return err
	}
	p.EndpointOrder = orderToSave(p, old)
	if err := p.Save(); err != nil {
		return err
	}
	endReplacedLogin(ctx, env, old, p)
	fmt.Fprintf(env.Out, "Saved profile %s: logged in as %s.\n", p.Name, callerName(ctx, c, p))
	if variable := cmdutil.ConnectionVariable(); variable != "" {
		fmt.Fprintf(env.Err, "%s is set, so commands in this shell use the profile only with --profile.\n", variable)
	} else if selected, err := profile.Default(); err != nil || selected != p.Name {
		fmt.Fprintf(env.Err, "Select it with --profile %s or %s=%[1]s.\n", quote.Shell(p.Name), envvar.Profile)
	}
	return nil
}

// orderToSave returns the order of the endpoints for the profile p, which replaces old or nil. A
// new list is random, so that the machines with the same login spread over the members.
func orderToSave(p, old *profile.Profile) string {
	if old != nil && slices.Equal(old.Endpoints, p.Endpoints) {
		return cmp.Or(p.EndpointOrder, old.EndpointOrder)
	}
	return cmp.Or(p.EndpointOrder, string(client.RandomOrder))
}

// connection builds an incomplete profile from the connection flags or from a login code. The
// caller connects with cfg, and asks the cluster for the missing fields of the profile.
func connection(env *cmdutil.Env) (p *profile.Profile, cfg client.Config, err error) {
	if env.HasSecurityFlags() {
		p, password, err := env.ProfileOfFlags()
		if err == nil {
			cfg, err = env.ProfileConfig(p, password)
		}
		return p, cfg, err
	}
	text, err := env.ReadSecret("Login code")
	if err != nil {
		return nil, cfg, err
	}
	code, err := invitation.ParseLogin(strings.TrimSpace(text))
	if err != nil {
		return nil, cfg, err
	}
	p, _, err = env.OverrideProfile(profile.Profile{
		ClusterID: code.Cluster.String(), Endpoints: code.Endpoints, ServerName: certs.MemberName, Token: code.Token,
	})
	if err != nil {
		return nil, cfg, err
	}
	for _, endpoint := range p.Endpoints {
		if strings.Contains(endpoint, "://") && !strings.HasPrefix(endpoint, "https://") {
			return nil, cfg, usererr.Usagef("invalid endpoint %s: a login code requires TLS; write HOST:PORT", endpoint)
		}
	}
	cfg, err = env.ProfileConfig(p, nil)
	cfg.LoadTLS = certs.Pin(code.Pin).Client
	return p, cfg, err
}

func loginError(err error, withCode bool) error {
	switch {
	case !withCode:
		return err
	case errors.Is(err, client.ErrServerCertExpired):
		return usererr.WithHint(err, "Compare the output of 'date -u' on this machine and on a member.")
	case errors.Is(err, kv.ErrInvalidAuthToken), errors.Is(err, client.ErrOtherCluster), errors.Is(err, client.ErrServerCertUntrusted):
		return usererr.WithHint(err, "The code was revoked, has expired, or belongs to another cluster. "+
			"Create a new one with 'concord token create --login'.")
	case kv.CodeOf(err) == kv.Unavailable:
		return usererr.WithHint(err, "If this machine reaches the members at other addresses, specify them with --endpoints.")
	}
	return err
}

// describe asks the cluster for its name, its ID and its CA certificates, and stores them in p.
func describe(ctx context.Context, c *client.Client, p *profile.Profile) error {
	id, err := cmdutil.Identity(ctx, c)
	if err != nil {
		return err
	}
	p.Cluster, p.ClusterID = id.Name, id.Cluster
	// Save the cluster's CA certificates only if we know that we connect directly to the members. A
	// proxy in between could use a different CA.
	if id.Authorities != "" && (p.ServerName == certs.MemberName || p.Authorities != "" && strings.Contains(id.Authorities, p.Authorities)) {
		p.Authorities, p.ServerName = id.Authorities, certs.MemberName
	}
	return nil
}

// replacedProfile returns the existing profile that saving p would overwrite, or nil if there is
// none. It returns an error if that profile belongs to another cluster.
func replacedProfile(p *profile.Profile) (*profile.Profile, error) {
	old, err := profile.Load(p.Path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	// Overwrite the old profile only if it is for the same cluster. For logins through a browser,
	// the same cluster name and CA are enough, because a restore changes the cluster ID.
	if err != nil || old.ID() == p.ID() || fromBrowser(p) && fromBrowser(old) && old.Authorities != "" && old.Authorities == p.Authorities &&
		old.Cluster == p.Cluster {
		return old, err
	}
	return nil, kv.WithNextStep(kv.Errorf(kv.Exists, "the profile %s belongs to another cluster; nothing was saved", p.Name),
		"choose another name with --profile, or remove the old profile with 'concord profile rm "+quote.Shell(p.Name)+"'")
}

// confirmCredentials asks the user before the credentials in a saved profile are overwritten. The
// profile may hold the only copy of a token.
func confirmCredentials(ctx context.Context, env *cmdutil.Env, old, p *profile.Profile, yes bool) error {
	if old.Token == p.Token && old.User == p.User && (old.Cert == p.Cert || p.Token+p.User != "") || old.Token+old.User+old.Cert == "" {
		return nil
	}
	if fromBrowser(old) { // nothing is lost, because the user can log in with the browser again
		return nil
	}
	caller, valid := cmp.Or(summarize(old).Caller, "certificate "+old.Cert), true
	if id, err := kv.ParseSecretToken(old.Token); err == nil {
		var name string
		name, valid = describeToken(ctx, env, *p, old.Token, id)
		if name != "" {
			caller = "token " + name
		}
	}
	switch {
	case !valid:
		// Replace an invalid token without asking for confirmation, because losing it does no harm.
		fmt.Fprintf(env.Err, "The %s of the profile %s is no longer valid, and is replaced.\n", caller, p.Name)
		return nil
	case !yes && !env.Interactive():
		return kv.WithNextStep(kv.Errorf(kv.Exists, "the profile %s already has the %s; nothing was saved", p.Name, caller),
			"to keep both, choose another name with --profile; to replace it, add --yes")
	}
	return env.Confirm(ctx, fmt.Sprintf("This replaces the %s in the profile %s, but does not revoke it. "+
		"To keep both, choose another name with --profile.", caller, p.Name))
}

// describeToken asks the cluster of the profile p for the token's name, and whether the token is
// valid. It authenticates with the token itself. If the cluster does not respond, the token counts
// as valid.
func describeToken(ctx context.Context, env *cmdutil.Env, p profile.Profile, token string, id kv.TokenID) (name string, valid bool) {
	c, err := connectWithToken(env, p, token)
	if err != nil {
		return "", true
	}
	defer c.Close()
	name, err = tokenName(ctx, c, id)
	return name, !errors.Is(err, kv.ErrInvalidAuthToken)
}

// connectWithToken returns a client for the cluster of p that uses the given token, which can be
// empty, instead of p's credentials.
func connectWithToken(env *cmdutil.Env, p profile.Profile, token string) (*client.Client, error) {
	p.User, p.Token, p.JWTSource = "", token, ""
	cfg, err := env.ProfileConfig(&p, nil)
	if err != nil {
		return nil, err
	}
	return client.New(cfg)
}

// tokenName returns the name of the token with which c has logged in, or "" if it has none.
func tokenName(ctx context.Context, c *client.Client, id kv.TokenID) (string, error) {
	tokens, _, err := c.AccessTokens(ctx)
	if at := slices.IndexFunc(tokens, func(t kv.AccessToken) bool { return t.ID == id && t.Name != "" }); at >= 0 {
		return output.Printable([]byte(tokens[at].Name)), nil
	}
	return "", err
}

func callerName(ctx context.Context, c *client.Client, p *profile.Profile) string {
	id, err := kv.ParseSecretToken(p.Token)
	switch {
	case p.User != "":
		return p.User
	case fromBrowser(p) || p.JWTSource != "":
		var self wire.Self
		_ = c.CallHTTP(ctx, wire.GetSelf.Method, wire.GetSelf.Path, nil, &self) // the profile is already saved
		return cmp.Or(output.ReplaceUnprintable(self.Name), "an external identity")
	case err != nil && p.Token != "":
		return "the user of the login token, which expires"
	case err != nil && p.Cert != "":
		return "the user of the client certificate"
	case err != nil:
		return "an anonymous client"
	}
	name, _ := tokenName(ctx, c, id) // without a quorum, the ID is shown
	return cmp.Or(name, "token "+id.String())
}
