package cmdutil

import (
	"cmp"
	"context"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/input/flagvalue"
	"github.com/concord-kv/concord/internal/setup/jwtsource"
	"github.com/concord-kv/concord/internal/setup/profile"
	"github.com/concord-kv/concord/internal/sys/envvar"
)

// ConnectionVariables returns environment variables that pass this command's connection settings to
// a child process. The secrets in --token and --user NAME:PASSWORD are never passed.
func (env *Env) ConnectionVariables() (variables []string) {
	set := func(name, value string) { variables = append(variables, name+"="+value) }
	if env.order != "" {
		set(envvar.EndpointOrder, env.order)
	}
	if p, _ := env.Profile(); p != nil {
		for _, name := range connectionVariables {
			if os.Getenv(name) != "" {
				set(name, "")
			}
		}
		set(envvar.Profile, p.Path)
		return append(variables, env.callerVariables(p)...)
	}
	// If only flags configure the connection, pass the endpoints to the child process even if they
	// are the default. Without a variable such as CONCORD_ENDPOINTS, the child would use a saved
	// connection profile instead.
	onlyFlags := env.changed(connectionFlags...) && ConnectionVariable() == ""
	if onlyFlags || env.Endpoints != cmp.Or(os.Getenv(envvar.Endpoints), flagvalue.DefaultEndpoint) {
		set(envvar.Endpoints, env.Endpoints)
	}
	for _, f := range env.clientTLS.flags() {
		switch {
		case *f.to == os.Getenv(f.env):
		case f.to == &env.clientTLS.serverName:
			set(f.env, *f.to)
		default:
			set(f.env, absolute(*f.to))
		}
	}
	// Pass the credentials from the flags to the child process as environment variables. Clear the
	// other credential variables that would take precedence over them.
	switch c := env.credentials; {
	case c.tokenFile != "":
		set(envvar.Token, "")
		set(envvar.TokenFile, absolute(c.tokenFile))
	case c.user != "" && !strings.Contains(c.user, ":"), c.jwtSource != "":
		set(envvar.Token, "")
		set(envvar.TokenFile, "")
		set(envvar.JWTSource, jwtsource.Absolute(c.jwtSource))
		set(envvar.User, c.user)
	}
	return variables
}

// membersVariable is the environment variable that passes member addresses to a child process. Its
// value is ENDPOINTS;LEARNED: the configured addresses, and those learned from the cluster. Learned
// addresses must stay out of CONCORD_ENDPOINTS, because commands such as defrag act on every
// address there.
var membersVariable = envvar.LockMembers

// learnWait limits how long a command waits to discover the members' addresses, which it passes to
// a child process.
const learnWait = 300 * time.Millisecond

// MembersVariable returns an environment variable for a child process, as NAME=VALUE. The value
// contains the member addresses that the client c has discovered.
func (env *Env) MembersVariable(ctx context.Context, c *client.Client) string {
	wait := learnWait
	if len(c.Endpoints()) > 1 { // the child already survives the failure of a member
		wait = 0
	}
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	return membersVariable + "=" + env.Endpoints + ";" + strings.Join(c.LearnedEndpoints(ctx), ",")
}

// inheritMembers adds the member addresses that a parent concord command has discovered to
// env.Endpoints. It does so only if the parent was configured with the same endpoints; see
// membersVariable.
func (env *Env) inheritMembers(cmd *cobra.Command) {
	learned, same := strings.CutPrefix(os.Getenv(membersVariable), env.Endpoints+";")
	if same && learned != "" && Has(cmd, AnyMember) {
		env.Endpoints += "," + learned
	}
}

// callerVariables returns an environment variable that keeps a child process from using the
// credentials in the profile p when flags such as --user override them. It returns nil if no such
// flag is set.
func (env *Env) callerVariables(p *profile.Profile) []string {
	if !env.changed(credentialFlags...) && !env.changed("tls-cert", "tls-key") {
		return nil // the child inherits the variable of this process
	}
	caller, err := p.InheritedCaller()
	if err != nil {
		caller = profile.Caller{Profile: p.Path, Login: &profile.Login{Withheld: true}}
	}
	if c := env.credentials; c.token != "" || strings.Contains(c.user, ":") {
		caller.Login = &profile.Login{Withheld: true}
	} else if env.changed(credentialFlags...) {
		caller.Login = &profile.Login{User: c.user, TokenFile: absolute(c.tokenFile), JWTSource: jwtsource.Absolute(c.jwtSource)}
	}
	if cert := absolute(env.clientTLS.cert); env.changed("tls-cert") {
		caller.Cert = &cert
	}
	if key := absolute(env.clientTLS.key); env.changed("tls-key") {
		caller.Key = &key
	}
	return []string{caller.Variable()}
}

// absolute returns a path that remains valid if the child process changes its directory.
func absolute(path string) string {
	if full, err := filepath.Abs(path); err == nil && path != "" {
		return full
	}
	return path
}

// ProfileVariables returns environment variables that keep a child process from using the
// connection profile of another cluster. It returns nil if there are no profiles.
func (env *Env) ProfileVariables() []string {
	if p, _ := env.Profile(); p == nil && len(profile.Names()) == 0 {
		return nil
	}
	return env.ConnectionVariables()
}
