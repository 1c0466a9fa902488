package pages

import (
	"expvar"
	"fmt"
	"net/http"
	"net/http/pprof"
	"os"
	"strings"

	"github.com/concord-kv/concord/internal/server/router"
	"github.com/concord-kv/concord/kv"
)

// AddProfiles serves Go's profiles at the paths that 'go tool pprof' uses. /debug/pprof/cmdline is
// not served, because the command line may contain secrets.
func AddProfiles(p *router.Router) {
	for page, h := range map[string]http.HandlerFunc{
		"": pprof.Index, "profile": pprof.Profile, "symbol": pprof.Symbol, "trace": pprof.Trace,
		"cmdline": http.NotFound,
	} {
		p.RequireRight("/debug/pprof/"+page, kv.ReadTelemetry, h)
	}
}

// redacted is printed instead of a secret.
const redacted = "***"

func redactSecrets(args []string) []string {
	shown := make([]string, 0, len(args))
	next := false // arg is the value of a secret flag
	for _, arg := range args {
		name, _, given := strings.Cut(arg, "=")
		secret := strings.HasPrefix(name, "-") && isSecretFlag(strings.TrimLeft(name, "-"))
		switch {
		case secret && given:
			arg = name + "=" + redacted
		case next && !secret:
			arg = redacted
		}
		shown, next = append(shown, arg), secret && !given
	}
	return shown
}

// isSecretFlag reports whether a flag with this name has a secret value. The path of a file with a
// secret is not secret.
func isSecretFlag(flag string) bool {
	if strings.HasPrefix(flag, "no-") || strings.HasSuffix(flag, "-file") || strings.HasSuffix(flag, "-ttl") {
		return false
	}
	return strings.Contains(flag, "secret") || strings.Contains(flag, "password") || strings.Contains(flag, "token")
}

// serveVars serves the variables of package expvar in etcd's format. It removes
// secrets from the command line.
func serveVars(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Content-Type", "application/json; charset=utf-8")
	fmt.Fprint(w, "{\n")
	first := true
	expvar.Do(func(v expvar.KeyValue) {
		if !first {
			fmt.Fprint(w, ",\n")
		}
		first = false
		if v.Key == "cmdline" {
			v.Value = expvar.Func(func() any { return redactSecrets(os.Args) })
		}
		fmt.Fprintf(w, "%q: %s", v.Key, v.Value)
	})
	fmt.Fprint(w, "\n}\n")
}
