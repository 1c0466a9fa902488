// Package profiles contains the commands that save, list and export profiles.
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
	"github.com/concord-kv/concord/internal/certs"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/invitation"
	"github.com/concord-kv/concord/internal/profile"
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
			"credentials, the command needs no code, and saves the flags. It never saves a password.\n\n" +
			"The profile has the name of the cluster, or the name or path in --profile.",
		Example: "  concord login\n  concord login --profile staging --endpoints n1:2379 --tls-ca ca.pem --user alice\n" +
			"  concord login --refresh",
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) > 0 {
				return cmdutil.Usage(errors.New("'concord login' accepts no arguments, because other users of this machine can see them"),
					"Run 'concord login', and paste the code at the prompt.")
			}
			return nil
		},
	}
	env.AddConnectionFlags(cmd)
	env.AddYesFlag(cmd.Flags())
	refresh := cmd.Flags().Bool("refresh", false, "update the addresses, the authorities and the cluster ID of an existing profile")
	cmd.PreRun = nil // the profile may not exist yet
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if err := cmdutil.CheckFlagsNotEmpty(cmd.Flags(), "profile"); err != nil {
			return err
		}
		name := cmp.Or(cmd.Flags().Lookup("profile").Value.String(), os.Getenv(profile.Variable))
		if *refresh {
			yes, _ := cmd.Flags().GetBool("yes") // the flag exists
			return runRefresh(cmd.Context(), env, name, yes)
		}
		return runLogin(cmd.Context(), env, name)
	}
	return cmd
}

func runLogin(ctx context.Context, env *cmdutil.Env, name string) error {
	p, cfg, err := connection(env)
	if err != nil {
		return err
	}
	c, err := client.New(cfg)
	if err != nil {
		return err
	}
	defer c.Close()
	if err := describe(ctx, c, p); err != nil {
		return loginError(err, !env.HasSecurityFlags())
	}
	if p.Name = name; name == "" {
		if p.Name = p.Cluster; profile.CheckName(p.Name) != nil {
			p.Name = "default"
		}
	}
	if p.Path, err = profile.PathOf(p.Name); err != nil {
		return err
	}
	if err := checkReplace(p); err != nil {
		return err
	}
	if err := p.Save(); err != nil {
		return err
	}
	fmt.Fprintf(env.Out, "Saved profile %s: logged in as %s.\n", p.Name, callerName(ctx, c, p))
	if variable := cmdutil.ConnectionVariable(); variable != "" {
		fmt.Fprintf(env.Err, "%s is set, so commands in this shell use the profile only with --profile.\n", variable)
	} else if selected, err := profile.Default(); err != nil || selected != p.Name {
		fmt.Fprintf(env.Err, "Select it with --profile %s or %s=%[1]s.\n", cmdutil.ShellQuote(p.Name), profile.Variable)
	}
	return nil
}

// connection returns the profile of the flags or of a login code, and the configuration with which to complete it.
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
			return nil, cfg, cmdutil.Usagef("invalid endpoint %s: a login code requires TLS; write HOST:PORT", endpoint)
		}
	}
	cfg, err = env.ProfileConfig(p, nil)
	cfg.LoadTLS = certs.Pin(code.Pin).Client
	return p, cfg, err
}

func loginError(err error, withCode bool) error {
	switch text := err.Error(); {
	case !withCode:
		return err
	case strings.Contains(text, "the clock of this machine"):
		return cmdutil.WithHint(err, "Compare the output of 'date -u' on this machine and on a member.")
	case errors.Is(err, kv.ErrInvalidAuthToken), strings.Contains(text, "belongs to another cluster"),
		strings.Contains(text, certs.ErrOtherAuthority.Error()):
		return cmdutil.WithHint(err, "The code was revoked, has expired, or belongs to another cluster. "+
			"Create a new one with 'concord token create --login'.")
	case kv.CodeOf(err) == kv.Unavailable:
		return cmdutil.WithHint(err, "If this machine reaches the members at other addresses, specify them with --endpoints.")
	}
	return err
}

// describe sets the name, the ID and the authorities of the cluster in p.
func describe(ctx context.Context, c *client.Client, p *profile.Profile) error {
	id, err := cmdutil.Identity(ctx, c)
	if code := kv.CodeOf(err); code == kv.NotFound || code == kv.Unsupported { // an older version
		var status client.ClusterStatus
		status, err = c.ClusterStatus(ctx)
		id.Cluster, id.Name = status.Cluster, p.Cluster
	}
	if err != nil {
		return err
	}
	p.Cluster, p.ClusterID = id.Name, id.Cluster
	// With another server name, a proxy with its own authority can be in front of the members.
	if id.Authorities != "" && (p.ServerName == certs.MemberName || p.Authorities != "" && strings.Contains(id.Authorities, p.Authorities)) {
		p.Authorities, p.ServerName = id.Authorities, certs.MemberName
	}
	return nil
}

// checkReplace returns an error if the file of p exists and is not a profile of the same cluster.
func checkReplace(p *profile.Profile) error {
	old, err := profile.Load(p.Path)
	if errors.Is(err, fs.ErrNotExist) || err == nil && old.ID() == p.ID() {
		return nil
	}
	if err != nil {
		return err
	}
	return kv.WithNextStep(kv.Errorf(kv.Exists, "the profile %s belongs to another cluster; nothing was saved", p.Name),
		"choose another name with --profile, or remove the old profile with 'concord profile rm "+cmdutil.ShellQuote(p.Name)+"'")
}

func callerName(ctx context.Context, c *client.Client, p *profile.Profile) string {
	id, err := kv.ParseSecretToken(p.Token)
	switch {
	case p.User != "":
		return p.User
	case err != nil && p.Token != "":
		return "the user of the login token, which expires"
	case err != nil && p.Cert != "":
		return "the user of the client certificate"
	case err != nil:
		return "an anonymous client"
	}
	tokens, _, _ := c.AccessTokens(ctx) // without a quorum, the ID is shown
	if at := slices.IndexFunc(tokens, func(t kv.AccessToken) bool { return t.ID == id && t.Name != "" }); at >= 0 {
		return cmdutil.Printable([]byte(tokens[at].Name))
	}
	return "token " + id.String()
}
