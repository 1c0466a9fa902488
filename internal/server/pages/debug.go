package pages

import (
	"expvar"
	"fmt"
	"net/http"
	"net/http/pprof"
	"os"

	"github.com/concord-kv/concord/internal/server/router"
	"github.com/concord-kv/concord/internal/sys/cmdline"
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
			v.Value = expvar.Func(func() any { return cmdline.Redact(os.Args) })
		}
		fmt.Fprintf(w, "%q: %s", v.Key, v.Value)
	})
	fmt.Fprint(w, "\n}\n")
}
