package pages

import (
	"expvar"
	"fmt"
	"net/http"
	"os"

	"github.com/concord-kv/concord/internal/sys/cmdline"
)

// serveVars serves the variables of package expvar in etcd's format. It hides the secrets in the
// variable "cmdline", which shows the arguments of this process.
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
