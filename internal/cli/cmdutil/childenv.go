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
	"github.com/concord-kv/concord/internal/setup/jwtsource"
	"github.com/concord-kv/concord/internal/setup/profile"
	"github.com/concord-kv/concord/internal/sys/envvar"
)

// ConnectionVariables returns the environment variables that give a child process the connection flags of this command. They contain no
// secret: --token and --user NAME:PASSWORD are not passed on. If the command uses a profile, the child receives that profile, and the flags
// that override the profile's credentials.
func (env *Env) ConnectionVariables() (variables []string) {
	set := func(name, value string) { variables = append(variables, name+"="+value) }
	if p, _ := env.Profile(); p != nil {
		for _, name := range connectionVariables {
			if os.Getenv(name) != "" {
				set(name, "")
			}
		}
		set(envvar.Profile, p.Path)
		return append(variables, env.callerVariables(p)...)
	}
	// If only flags describe the connection, set the endpoints variable even to the default value. Otherwise the child might see no
	// connection variable, and would then use a profile.
	onlyFlags := env.changed(connectionFlags...) && ConnectionVariable() == ""
	if onlyFlags || env.Endpoints != cmp.Or(os.Getenv(envvar.Endpoints), DefaultEndpoint) {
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
	// Clear the credential variables that have a higher priority. Otherwise they would override the credentials from the flags.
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

// membersVariable passes member addresses to a child process, in the form ENDPOINTS;LEARNED. LEARNED lists the addresses that the client
// has learned from the cluster. They are not added to CONCORD_ENDPOINTS, because a command such as defrag acts on each of its endpoints.
var membersVariable = envvar.LockMembers

// learnWait is the longest time that a command waits for the list of members before it starts a child process.
const learnWait = 300 * time.Millisecond

// MembersVariable returns the environment variable that gives a child process the member addresses that c has learned from the cluster.
func (env *Env) MembersVariable(ctx context.Context, c *client.Client) string {
	wait := learnWait
	if len(c.Endpoints()) > 1 { // the child already survives the failure of a member
		wait = 0
	}
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	return membersVariable + "=" + env.Endpoints + ";" + strings.Join(c.LearnedEndpoints(ctx), ",")
}

// inheritMembers lets the command also use the member addresses that its parent process has passed in membersVariable. It does so only if
// the parent had the same endpoints.
func (env *Env) inheritMembers(cmd *cobra.Command) {
	learned, same := strings.CutPrefix(os.Getenv(membersVariable), env.Endpoints+";")
	if same && learned != "" && Has(cmd, AnyMember) {
		env.Endpoints += "," + learned
	}
}

// callerVariables returns the environment variable that tells a child process which flags have overridden the credentials of the profile p.
// It returns nil if no such flag is set.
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

// ProfileVariables is like [Env.ConnectionVariables], but returns nil if this command uses no profile and the user has no saved profiles.
// It is for commands whose only concern is that a child process could use the profile of another cluster.
func (env *Env) ProfileVariables() []string {
	if p, _ := env.Profile(); p == nil && len(profile.Names()) == 0 {
		return nil
	}
	return env.ConnectionVariables()
}
