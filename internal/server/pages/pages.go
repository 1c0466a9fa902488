// Package pages serves what operators and monitoring systems read from a member: health checks over
// HTTP and gRPC, the version, metrics and profiles. It also checks the headers Host and Origin of
// all HTTP requests, and responds to clients while the member is starting.
package pages

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"

	"github.com/concord-kv/concord/internal/api/etcdapi"
	"github.com/concord-kv/concord/internal/api/httpapi"
	"github.com/concord-kv/concord/internal/keys/wiring"
	"github.com/concord-kv/concord/internal/server/console"
	"github.com/concord-kv/concord/internal/server/router"
	"github.com/concord-kv/concord/kv"
)

// Member is the member whose health the pages show.
type Member struct {
	Store   kv.Store
	Cluster kv.Cluster
	Caps    kv.Capabilities
	Wiring  wiring.Member
}

// AddIndex adds the page /. If withConsole is true, it also adds the files of the web console, and
// redirects browsers from / to the console.
func AddIndex(routes *router.Router, withConsole bool) {
	if !withConsole {
		routes.Public("/{$}", getOrHead(serveIndex))
		return
	}
	addConsole(routes.Public, getOrHead(func(w http.ResponseWriter, r *http.Request) {
		serveIndex(w, r)
		fmt.Fprintln(w, console.Path+"             web console")
	}))
}

// addConsole registers the HTTP handlers for the web console and for the path "/". At "/", browsers
// are redirected to the console, and other requests go to the given index handler.
func addConsole(add func(pattern string, h http.HandlerFunc), index http.HandlerFunc) {
	add(console.Path, console.Handler())
	add(strings.TrimSuffix(console.Path, "/"), console.Redirect)
	add("/{$}", func(w http.ResponseWriter, r *http.Request) {
		w.Header().Add("Vary", "Accept")
		if httpapi.Accepts(r.Header, "text/html") {
			getOrHead(console.Redirect)(w, r)
			return
		}
		index(w, r)
	})
}

// AddHealth adds the pages for the version and the health in etcd's format.
func AddHealth(routes *router.Router, ready *Readiness) {
	routes.Public("/version", getOnly(serveVersion))
	routes.Public("/health", getOnly(serveHealth(ready.member, ready.count)))
	installChecks(routes, "/livez", ready.live)
	installChecks(routes, "/readyz", ready.ready, learnerCheck(ready.member, false))
}

func getOrHead(h http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodGet && r.Method != http.MethodHead {
			w.Header().Set("Allow", "GET, HEAD")
			http.Error(w, "Method Not Allowed", http.StatusMethodNotAllowed)
			return
		}
		h(w, r)
	}
}

// getOnly rejects all methods except GET. It is for the pages that etcd also has, and therefore
// rejects HEAD too, as etcd does.
func getOnly(h http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodGet {
			w.Header().Set("Allow", http.MethodGet)
			http.Error(w, "Method Not Allowed", http.StatusMethodNotAllowed)
			return
		}
		h(w, r)
	}
}

// serveIndex serves a page that describes this port, for users who open it in a browser.
func serveIndex(w http.ResponseWriter, r *http.Request) {
	host := r.Host
	if r.TLS != nil {
		host = "https://" + host
	}
	fmt.Fprintf(w, `This is a member of a Concord cluster. This port serves etcd clients and the 'concord' command.

/v1/keys         keys: curl -T FILE %[1]s/v1/keys/NAME, curl %[1]s/v1/keys/NAME
/v1/openapi.yaml all routes for keys and for the cluster
/readyz?verbose  whether this member can serve requests
/livez           whether this process works
/version         the supported version of etcd's API
/metrics         metrics for Prometheus
`, host)
}

func serveVersion(w http.ResponseWriter, _ *http.Request) {
	minor := etcdapi.Version[:strings.LastIndexByte(etcdapi.Version, '.')] + ".0"
	w.Header().Set("Content-Type", "application/json")
	writeJSON(w, struct {
		Server  string `json:"etcdserver"`
		Cluster string `json:"etcdcluster"`
		Storage string `json:"storage"`
	}{etcdapi.Version, minor, minor})
}

// serveHealth serves etcd's page /health. With serializable=true it checks only
// this member, otherwise also the cluster. The URL parameter exclude names
// alarms to ignore. For each request, serveHealth calls count with the result.
func serveHealth(m Member, count func(ok bool)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		query := r.URL.Query()
		reason := activeAlarm(m, query["exclude"])
		if reason == "" {
			reason = healthProblem(r.Context(), m, query.Get("serializable") == "true")
		}
		count(reason == "")
		writeHealth(w, reason)
	}
}

func writeHealth(w http.ResponseWriter, reason string) {
	if reason != "" {
		w.Header().Set("Content-Type", "text/plain; charset=utf-8") // etcd sends this type, too
		w.Header().Set("X-Content-Type-Options", "nosniff")
		w.WriteHeader(http.StatusServiceUnavailable)
	}
	writeJSON(w, struct {
		Health string `json:"health"`
		Reason string `json:"reason"`
	}{fmt.Sprint(reason == ""), reason})
	if reason != "" {
		fmt.Fprintln(w)
	}
}

// activeAlarm returns the alarm that makes this member unhealthy, or "". A data
// mismatch alarm affects only the member that it names.
func activeAlarm(m Member, excluded []string) string {
	if m.Caps.Alarms == nil {
		return ""
	}
	for _, a := range m.Caps.Alarms.Alarms() {
		if a.Type == kv.AlarmDataMismatch && a.Member != m.Cluster.Status().Member {
			continue
		}
		if name := a.Type.String(); !slices.Contains(excluded, name) {
			return "ALARM " + name
		}
	}
	return ""
}

// healthProblem returns the reason why the cluster is unhealthy, or "" if it is
// healthy. If local is true, it checks only this member.
func healthProblem(ctx context.Context, m Member, local bool) string {
	level := kv.Eventual
	if !local {
		level = kv.Strong
		if m.Cluster.Status().Leader == 0 {
			return "RAFT NO LEADER"
		}
	}
	if err := tryRead(ctx, m.Store, level, checkTimeout); err != nil {
		return "RANGE ERROR:" + err.Error()
	}
	return ""
}

// writeJSON writes v without a line break, as etcd does.
func writeJSON(w io.Writer, v any) {
	text, err := json.Marshal(v)
	if err != nil { // not possible for the types used here
		text = []byte("{}")
	}
	_, _ = w.Write(text) // the client may have closed the connection
}
