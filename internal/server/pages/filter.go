package pages

import (
	"crypto/x509"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"os"
	"slices"
	"strings"

	"github.com/concord-kv/concord/internal/api/etcdapi/gateway"
	"github.com/concord-kv/concord/internal/api/httpapi"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/diagnosis"
	"github.com/concord-kv/concord/internal/diagnosis/kinds"
	"github.com/concord-kv/concord/internal/server/conn"
	"github.com/concord-kv/concord/internal/server/router"
	"github.com/concord-kv/concord/kv"
)

// FilterConfig configures [NewFilter].
type FilterConfig struct {
	// Origins lists the web page origins that may call the server. Hosts and Names list the allowed
	// host names. The type HTTPConfig of package server documents all three.
	Origins, Hosts, Names []string
	// AuthEnabled reports whether requests need credentials.
	AuthEnabled func() bool
	// IsEventPath reports whether a URL path belongs to an event stream of the HTTP API.
	// [NewFilter] checks the origin of requests to these paths as it does for websocket requests.
	IsEventPath func(path string) bool
	// Failed receives the reason for each refused request.
	Failed func(*http.Request, error)
}

type requestFilter struct {
	cfg       FilterConfig
	hostnames []string
	next      http.Handler
}

// NewFilter returns a handler that checks the headers Host and Origin of each request, and
// translates old gateway paths. etcd does the same in server/embed/serve.go. On a listener that
// serves only health and metrics, the handler returns the status 404 for all other pages.
func NewFilter(cfg FilterConfig, next http.Handler) http.Handler {
	a := &requestFilter{cfg: cfg, next: next}
	if host, err := os.Hostname(); err == nil { // after an error, a.hostnames stays empty
		short, _, _ := strings.Cut(host, ".")
		a.hostnames = []string{host, short}
	}
	return a
}

// oldGatewayPrefixes are the gateway paths of older etcd versions.
var oldGatewayPrefixes = []string{"/v3alpha/", "/v3beta/"}

func (a *requestFilter) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	state, serving := conn.Describe(r)
	healthOnly := serving == conn.OnlyHealth
	if healthOnly && !isHealthPage(r.URL.Path) {
		a.cfg.Failed(r, &diagnosis.Refusal{
			Reason: "ONLY_HEALTH", Cause: "this port serves only health and metrics", Kind: kinds.StrayRequests,
			Next: "if this client needs the API, give it the client address of the member",
		})
		http.NotFound(w, r)
		return
	}
	for _, name := range oldGatewayPrefixes {
		if rest, ok := strings.CutPrefix(r.URL.Path, name); ok {
			r.URL.Path, r.URL.RawPath = gateway.Prefix+rest, ""
		}
	}
	r.TLS = state
	// Do not check the host name for health pages, because they are public, and monitoring systems
	// reach them under many host names.
	if host := requestHost(r); r.TLS == nil && !healthOnly && !a.allowsHost(r, host) {
		a.count(r, "HOST", fmt.Sprintf("the host name %.100q is not allowed", host),
			"if this name is yours, add it to --allowed-hosts (concord etcd: --host-whitelist), and restart the members one by one")
		reject(w, r, http.StatusMisdirectedRequest, fmt.Sprintf(hostRejectedText, host))
		return
	}
	if r.TLS != nil && a.hasOnlyCertificate(r) {
		a.count(r, "ONLY_CERTIFICATE", "the JSON gateway accepts no client certificate as a login", "give the program a token")
		http.Error(w, "CommonName of client sending a request against gateway will be ignored and not used as expected", http.StatusBadRequest)
		return
	}
	if origin := r.Header.Get("Origin"); slices.Contains(a.cfg.Origins, "*") {
		allowOrigin(w.Header(), r.URL.Path, "*")
	} else if origin != "" && slices.Contains(a.cfg.Origins, origin) {
		allowOrigin(w.Header(), r.URL.Path, origin)
		if a.cfg.IsEventPath(r.URL.Path) {
			w.Header().Set("Access-Control-Allow-Credentials", "true") // the cookie with the login token
		}
	} else if a.isCrossSite(r) {
		a.countOrigin(r)
		reject(w, r, http.StatusForbidden, fmt.Sprintf(originRejectedText, origin))
		return
	}
	// Answer a browser's CORS preflight request here. Pass other OPTIONS requests for the HTTP API
	// to the router, which lists the allowed methods.
	if r.Method == http.MethodOptions && (r.Header.Get("Origin") != "" || !strings.HasPrefix(r.URL.Path, httpapi.Prefix)) {
		if r.Header.Get("Origin") != "" && w.Header().Get("Access-Control-Allow-Origin") == "" {
			a.countOrigin(r) // the browser will not send the request
		}
		return
	}
	a.next.ServeHTTP(w, r)
}

func (a *requestFilter) count(r *http.Request, reason, cause, next string) {
	a.cfg.Failed(r, &diagnosis.Refusal{Reason: reason, Cause: cause, Next: next, Kind: kinds.ClientErrors})
}

func (a *requestFilter) countOrigin(r *http.Request) {
	a.count(r, "ORIGIN", fmt.Sprintf("web pages of the origin %.100q are not allowed", r.Header.Get("Origin")),
		"if this site is yours, add it to --allowed-origins (concord etcd: --cors), and restart the members one by one")
}

// reject sends an error response. The first paragraph of text is the cause, and the second is
// advice for the user. For paths of the HTTP API, reject sends both in the API's JSON error format,
// and for other paths as plain text.
func reject(w http.ResponseWriter, r *http.Request, status int, text string) {
	if !strings.HasPrefix(r.URL.Path, httpapi.Prefix) {
		http.Error(w, text, status)
		return
	}
	cause, next, _ := strings.Cut(strings.TrimSpace(text), "\n\n")
	body, _ := wire.ErrorOf(kv.WithNextStep(kv.Errorf(kv.PermissionDenied, "%s", cause), strings.ReplaceAll(next, "\n", " ")))
	httpapi.WriteJSON(w, status, body)
}

func isHealthPage(path string) bool {
	page, _, _ := strings.Cut(strings.TrimPrefix(path, "/"), "/")
	return page == "metrics" || page == "health" || page == "livez" || page == "readyz"
}

// hostRejectedText is the response to a request whose host name is not allowed. etcd's response
// says the same.
const hostRejectedText = `
The host name %[1]q in the Host header is not allowed.

Use the IP address of this server, or add the name to the list of hosts:
--allowed-hosts %[1]s (concord etcd: --host-whitelist). With TLS or
authentication all names are allowed. The list protects against DNS rebinding
(CVE-2018-5702).
`

// originRejectedText is the response to a request that a browser sent for a
// page of another site. It explains the status 403.
const originRejectedText = `
Web pages of other sites (Origin %[1]q) may not write or open websockets.

To allow this page, add its origin: --allowed-origins %[1]s (concord etcd: --cors).
`

// allowsHost reports whether a request without TLS may use this host name.
func (a *requestFilter) allowsHost(r *http.Request, host string) bool {
	if addr, ok := r.Context().Value(http.LocalAddrContextKey).(net.Addr); ok && addr.Network() == "unix" {
		return true // browsers cannot use unix sockets
	}
	if len(a.cfg.Hosts) == 0 && a.cfg.AuthEnabled() {
		return true
	}
	host = strings.ToLower(strings.TrimSuffix(host, "."))
	// A name such as app.localhost always refers to this machine (RFC 6761, section 6.3).
	if host == "" || host == "localhost" || strings.HasSuffix(host, ".localhost") {
		return true
	}
	if _, err := netip.ParseAddr(strings.Trim(host, "[]")); err == nil {
		return true // DNS rebinding needs a name
	}
	for _, list := range [][]string{a.cfg.Hosts, a.cfg.Names, a.hostnames} {
		if slices.ContainsFunc(list, func(name string) bool { return matchesHost(strings.ToLower(name), host) }) {
			return true
		}
	}
	return false
}

// matchesHost reports whether host matches the pattern in name. The pattern is an exact host name,
// "*" for all hosts, or a wildcard such as "*.example.com".
func matchesHost(name, host string) bool {
	if parent, ok := strings.CutPrefix(name, "*"); ok && (parent == "" || parent[0] == '.') {
		return strings.HasSuffix(host, parent)
	}
	return name == host
}

// isCrossSite reports whether a browser sent r for a page of another site, and r may change data or
// use the login cookie.
func (a *requestFilter) isCrossSite(r *http.Request) bool {
	switch r.Method {
	case http.MethodGet, http.MethodHead, http.MethodOptions:
		return (gateway.IsWebsocket(r) || a.cfg.IsEventPath(r.URL.Path)) && router.IsFromOtherSite(r)
	}
	return router.IsFromOtherSite(r)
}

// hasOnlyCertificate reports whether a JSON gateway request tries to authenticate with a client
// certificate alone. The gateway does not support that (CVE-2018-16886).
func (a *requestFilter) hasOnlyCertificate(r *http.Request) bool {
	// Unlike etcd, Concord accepts a request that has both a certificate and a token.
	if !strings.HasPrefix(r.URL.Path, gateway.Prefix) || !a.cfg.AuthEnabled() || r.Header.Get("Authorization") != "" {
		return false
	}
	return slices.ContainsFunc(r.TLS.VerifiedChains, func(chain []*x509.Certificate) bool {
		return len(chain) > 0 && chain[0].Subject.CommonName != ""
	})
}

func requestHost(r *http.Request) string {
	if host, _, err := net.SplitHostPort(r.Host); err == nil {
		return host
	}
	return r.Host
}

func allowOrigin(h http.Header, path, origin string) {
	if origin != "*" {
		h.Add("Vary", "Origin")
	}
	methods, headers := "POST, GET, OPTIONS, PUT, DELETE", "accept, content-type, authorization" // as in etcd
	if strings.HasPrefix(path, httpapi.Prefix) {
		methods += ", HEAD, PATCH"
		headers += ", if-match, if-none-match, last-event-id, concord-author, concord-message"
		headers += ", concord-cluster, concord-request-id, idempotency-key, concord-fence, concord-override-schema"
		h.Add("Access-Control-Expose-Headers", "ETag")
	}
	h.Add("Access-Control-Allow-Methods", methods)
	h.Add("Access-Control-Allow-Origin", origin)
	h.Add("Access-Control-Allow-Headers", headers)
}
