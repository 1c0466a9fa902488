package server

import (
	"net/http"
	"net/http/pprof"
	"strings"

	"github.com/concord-kv/concord/kv"
)

// addProfiles serves Go's profiles at the paths that 'go tool pprof' uses. /debug/pprof/cmdline is
// not served, because the command line may contain secrets.
func addProfiles(p *routes) {
	for page, h := range map[string]http.HandlerFunc{
		"": pprof.Index, "profile": pprof.Profile, "symbol": pprof.Symbol, "trace": pprof.Trace,
		"cmdline": http.NotFound,
	} {
		p.requireRight("/debug/pprof/"+page, kv.ReadTelemetry, h)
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
