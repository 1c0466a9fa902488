package cmdutil

import (
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/cli/clierr"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/setup/certs"
	"github.com/concord-kv/concord/internal/setup/profile"
	"github.com/concord-kv/concord/internal/sys/envvar"
	"github.com/concord-kv/concord/internal/text/quote"
)

// These flags and variables describe a connection. If one of them is set, a command does not use
// the default profile; it uses only a profile that the user names explicitly.
var (
	credentialFlags     = []string{"user", "token", "token-file", "jwt-source"}
	securityFlags       = append([]string{"tls-ca", "tls-cert", "tls-key", "tls-server-name"}, credentialFlags...)
	connectionFlags     = append([]string{"endpoints"}, securityFlags...)
	connectionVariables = []string{
		envvar.Endpoints, envvar.User, envvar.Token, envvar.TokenFile, envvar.JWTSource,
		envvar.ClientTLSCA, envvar.ClientTLSCert, envvar.ClientTLSKey, envvar.ClientTLSServerName,
	}
)

// ClientVariables returns the environment variables of the commands that connect to a cluster.
func ClientVariables() []string {
	others := []string{envvar.Password, envvar.Profile, envvar.ProfileDir, envvar.ProfileCaller, envvar.EndpointOrder}
	return append(others, connectionVariables...)
}

// profileChoice holds the value of the flag --profile, and caches the profile that [Env.Profile]
// has loaded.
type profileChoice struct {
	flag     string
	selected bool
	noted    bool // see noteIgnoredProfiles
	loaded   *profile.Profile
	err      error
}

// profileAnnotation is the key of the cobra annotation that stores the name of the profile that a
// command uses.
const profileAnnotation = "profile"

func (env *Env) changed(flags ...string) bool {
	return env.flags != nil && slices.ContainsFunc(flags, env.flags.Changed)
}

// HasSecurityFlags reports whether the command line contains a flag for TLS or credentials.
func (env *Env) HasSecurityFlags() bool { return env.changed(securityFlags...) }

// HasEndpointsFlag reports whether the command line contains --endpoints.
func (env *Env) HasEndpointsFlag() bool { return env.changed("endpoints") }

// ConnectionVariable looks for an environment variable that configures the connection. It returns
// the name of the first one that is set, or "".
//
// An empty value counts as set. It can come from a script that has failed to compute its endpoints.
// Such a script must not fall back to the cluster of the default profile.
func ConnectionVariable() string {
	for _, name := range connectionVariables {
		if _, set := os.LookupEnv(name); set {
			return name
		}
	}
	return ""
}

// Profile returns the profile that the command uses, or nil. The first call replaces
// [Env.Endpoints] with those of the profile, unless --endpoints is set.
func (env *Env) Profile() (*profile.Profile, error) {
	c := &env.profile
	if c.selected || env.flags == nil {
		return c.loaded, c.err
	}
	var name string
	c.selected = true
	name, c.err = env.profileName()
	if c.err != nil || name == "" {
		return nil, c.err
	}
	c.loaded, c.err = profile.Load(name)
	if c.err != nil {
		return nil, c.err
	}
	if !env.HasEndpointsFlag() {
		env.Endpoints = strings.Join(c.loaded.Endpoints, ",")
	}
	if err := c.loaded.InheritCaller(); !env.changed(credentialFlags...) {
		c.err = err
	}
	return c.loaded, c.err
}

// followProfile makes a client read its token and its endpoints again after a failure, if they come
// from the profile.
func (env *Env) followProfile(cfg *client.Config) {
	first := env.profile.loaded.Original()
	if cfg.Token == first.Token && cfg.LoadToken == nil {
		cfg.LoadToken = func() string { return first.Current().Token }
	}
	if env.HasEndpointsFlag() || env.command == nil {
		return
	}
	withInherited := cfg.Endpoints // see inheritMembers
	cfg.LoadEndpoints = func() []string {
		if current := first.Current().Endpoints; !slices.Equal(current, first.Endpoints) {
			return current
		}
		return withInherited
	}
}

func (env *Env) profileName() (string, error) {
	switch {
	case env.changed("profile") && env.profile.flag == "":
		return "", usererr.Usagef("invalid value for --profile: it is empty")
	case env.profile.flag != "":
		return env.profile.flag, nil
	case os.Getenv(envvar.Profile) != "":
		for _, name := range connectionVariables {
			if os.Getenv(name) != "" {
				return "", usererr.Usage(fmt.Errorf("both %s and %s are set; nothing was done", envvar.Profile, name),
					"Unset one of the variables, or specify --profile, which ignores both.")
			}
		}
	case env.changed(connectionFlags...) || ConnectionVariable() != "":
		return "", nil
	}
	return profile.Default()
}

// noteIgnoredProfiles prints a note if credentials or TLS settings have turned off the saved
// profiles, and nothing else names a cluster. The user probably expects the cluster of a profile.
func (env *Env) noteIgnoredProfiles() {
	namesCluster := env.HasEndpointsFlag() || os.Getenv(envvar.Endpoints) != ""
	if env.command == nil || namesCluster || env.profile.noted {
		return
	}
	env.profile.noted = true
	cause := ConnectionVariable()
	if i := slices.IndexFunc(securityFlags, env.flags.Changed); i >= 0 {
		cause = "--" + securityFlags[i]
	}
	names := profile.Names()
	if cause == "" || len(names) == 0 {
		return
	}
	ignored, choice := "the profile "+names[0], quote.Shell(names[0])
	if len(names) > 1 {
		ignored, choice = "the profiles "+strings.Join(names, ", "), "NAME"
	}
	next := "add --profile " + choice
	isVariable := !strings.HasPrefix(cause, "--")
	if isVariable && os.Getenv(cause) != "" { // --profile would also ignore the variable
		next += ", and replace the variable with a flag"
	}
	fmt.Fprintf(env.Err, "note: because of %s, the command ignores %s and connects to %s; for the cluster of a profile, %s\n",
		cause, ignored, env.Endpoints, next)
}

// selectProfile is a hook that selects the profile before cmd runs. It ignores an error, because
// the command reports that error when it connects.
func (env *Env) selectProfile(cmd *cobra.Command, _ []string) {
	if p, _ := env.Profile(); p != nil {
		if cmd.Annotations == nil {
			cmd.Annotations = map[string]string{}
		}
		cmd.Annotations[profileAnnotation] = p.Name
	}
	env.inheritMembers(cmd)
}

func completeProfile(*cobra.Command, []string, string) ([]string, cobra.ShellCompDirective) {
	return profile.Names(), cobra.ShellCompDirectiveDefault
}

// OverrideProfile returns a copy of p in which the connection flags replace the corresponding
// fields. password is the password from --user NAME:PASSWORD, or nil.
func (env *Env) OverrideProfile(p profile.Profile) (_ *profile.Profile, password *string, err error) {
	if env.HasEndpointsFlag() {
		p.Endpoints = splitEndpoints(env.Endpoints)
	}
	if env.order != "" {
		p.EndpointOrder = env.order
	}
	if env.changed("tls-ca") {
		if p.Authorities, err = readAuthorities(env.clientTLS.ca); err != nil {
			return nil, nil, err
		}
	}
	if env.changed("tls-cert") {
		p.Cert = absolute(env.clientTLS.cert)
	}
	if env.changed("tls-key") {
		p.Key = absolute(env.clientTLS.key)
	}
	if env.changed("tls-server-name") {
		p.ServerName = env.clientTLS.serverName
	}
	if env.changed(credentialFlags...) {
		if p.User, p.Token, p.JWTSource, err = env.credentials.resolve(); err != nil {
			return nil, nil, err
		}
		if name, text, ok := strings.Cut(p.User, ":"); ok {
			p.User, password = name, &text
		}
	}
	return &p, password, nil
}

// ProfileOfFlags builds a profile from the connection flags and variables. The name and the ID of
// the cluster are not set in it.
func (env *Env) ProfileOfFlags() (p *profile.Profile, password *string, err error) {
	t := env.clientTLS
	base := profile.Profile{Endpoints: splitEndpoints(env.Endpoints), ServerName: t.serverName, Cert: absolute(t.cert), Key: absolute(t.key)}
	base.EndpointOrder = env.order
	if base.Authorities, err = readAuthorities(t.ca); err != nil {
		return nil, nil, err
	}
	if !env.changed(credentialFlags...) {
		if base.User, base.Token, base.JWTSource, err = credentialVariables().resolve(); err != nil {
			return nil, nil, err
		}
		if name, text, ok := strings.Cut(base.User, ":"); ok {
			base.User, password = name, &text
		}
		return &base, password, nil
	}
	return env.OverrideProfile(base)
}

func readAuthorities(path string) (string, error) {
	if path == "" {
		return "", nil
	}
	return certs.ReadCertificates(path)
}

// ProfileConfig returns the configuration of a client for p. If p has a user and password is nil,
// the password is read from CONCORD_PASSWORD or the terminal.
func (env *Env) ProfileConfig(p *profile.Profile, password *string) (cfg client.Config, err error) {
	if cfg, err = env.baseConfig(p.Endpoints); err != nil {
		return cfg, err
	}
	cfg.ClusterID, cfg.Token, cfg.User, cfg.JWTSource = p.ID(), p.Token, p.User, p.JWTSource
	if password != nil {
		cfg.Password = *password
	} else if p.User != "" {
		if _, cfg.Password, err = env.ReadPassword(p.User, envvar.Password, ""); err != nil {
			return cfg, err
		}
	}
	cfg.LoadTLS, err = p.TLS()
	return cfg, err
}

// NameProfile adds the name of the profile that cmd has used to err; see [clierr.ProfileError].
func NameProfile(cmd *cobra.Command, err error) error {
	if err == nil || cmd == nil || cmd.Annotations[profileAnnotation] == "" || usererr.IsUsage(err) {
		return err
	}
	return clierr.ProfileError(cmd.Annotations[profileAnnotation], err)
}
