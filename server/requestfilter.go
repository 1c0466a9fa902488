package server

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"os"
	"slices"
	"strings"

	"github.com/concord-kv/concord/internal/api/httpapi"
)

// HTTPConfig configures the HTTP/1 pages and the JSON gateway. By default, the server
// rejects requests that a browser sends for web pages of other sites.
type HTTPConfig struct {
	// Origins lists the web page origins that may call this server, as in https://ui.example.com
	// (etcd: --cors). "*" allows all, which is etcd's default. Without Origins, writes and
	// websockets that a browser sends for pages of other sites are rejected.
	Origins []string
	// Hosts lists the host names that requests without TLS may use (etcd: --host-whitelist). IP
	// addresses, localhost, the name of this machine and the host names in Names are always allowed.
	// "*" allows all, which is etcd's default, and "*.example.com" all names below example.com. The
	// list protects against DNS rebinding. If it is empty, all names are allowed while authentication
	// is on, because a malicious page has no credentials.
	Hosts []string
	// Names lists the host names in the addresses of this server.
	Names []string
	// NoGateway disables the JSON gateway (/v3/…).
	NoGateway bool
	// NoMetrics disables /metrics and /debug/vars.
	NoMetrics bool
	// Profiles enables /debug/pprof/ for callers with the right to read
	// telemetry (etcd: --enable-pprof).
	Profiles bool
}

// requestFilter checks the Host and Origin header of each HTTP request, and
// translates old gateway paths. etcd does the same in server/embed/serve.go.
type requestFilter struct {
	cfg         HTTPConfig
	hostnames   []string
	authEnabled func() bool
	// eventPaths contains the URL paths of the HTTP API's event streams. The filter treats requests
	// to these paths like websocket requests.
	eventPaths map[string]bool
	next       http.Handler
}

func newRequestFilter(cfg HTTPConfig, guarded func() bool, eventPaths map[string]bool, next http.Handler) *requestFilter {
	a := &requestFilter{cfg: cfg, authEnabled: guarded, eventPaths: eventPaths, next: next}
	if host, err := os.Hostname(); err == nil { // without a hostname, the list is shorter
		short, _, _ := strings.Cut(host, ".")
		a.hostnames = []string{host, short}
	}
	return a
}

// oldGatewayPrefixes are the gateway paths of older etcd versions.
var oldGatewayPrefixes = []string{"/v3alpha/", "/v3beta/"}

const gatewayPrefix = "/v3/"

func (a *requestFilter) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	for _, name := range oldGatewayPrefixes {
		if rest, ok := strings.CutPrefix(r.URL.Path, name); ok {
			r.URL.Path, r.URL.RawPath = gatewayPrefix+rest, ""
		}
	}
	r.TLS = connectionTLS(r.Context())
	if host := requestHost(r); r.TLS == nil && !a.allowsHost(r, host) {
		w.Header().Set("X-Content-Type-Options", "nosniff")
		http.Error(w, fmt.Sprintf(hostRejectedText, host), http.StatusMisdirectedRequest)
		return
	}
	if r.TLS != nil && a.hasOnlyCertificate(r) {
		http.Error(w, "CommonName of client sending a request against gateway will be ignored and not used as expected", http.StatusBadRequest)
		return
	}
	if origin := r.Header.Get("Origin"); slices.Contains(a.cfg.Origins, "*") {
		allowOrigin(w.Header(), r.URL.Path, "*")
	} else if origin != "" && slices.Contains(a.cfg.Origins, origin) {
		allowOrigin(w.Header(), r.URL.Path, origin)
		if a.isEventPath(r.URL.Path) {
			w.Header().Set("Access-Control-Allow-Credentials", "true") // the cookie with the login token
		}
	} else if a.isCrossSite(r) {
		http.Error(w, fmt.Sprintf(originRejectedText, origin), http.StatusForbidden)
		return
	}
	if r.Method == http.MethodOptions {
		return
	}
	a.next.ServeHTTP(w, r)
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
	if health, _ := r.Context().Value(healthOnlyKey{}).(bool); health {
		return true // health pages are public, and monitoring uses many names
	}
	if addr, ok := r.Context().Value(http.LocalAddrContextKey).(net.Addr); ok && addr.Network() == "unix" {
		return true // browsers cannot use unix sockets
	}
	if len(a.cfg.Hosts) == 0 && a.authEnabled() {
		return true
	}
	host = strings.ToLower(strings.TrimSuffix(host, "."))
	// Names below localhost are addresses of this machine (RFC 6761, section 6.3).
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

// matchesHost reports whether host matches name, which may be * or start with "*.".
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
		return (isWebsocket(r) || a.isEventPath(r.URL.Path)) && isFromOtherSite(r)
	}
	return isFromOtherSite(r)
}

// isEventPath reports whether path belongs to an event stream of the HTTP API.
func (a *requestFilter) isEventPath(path string) bool {
	for pattern := range a.eventPaths { // the order has no effect
		if prefix, _, wildcard := strings.Cut(pattern, "{"); path == pattern || wildcard && strings.HasPrefix(path, prefix) {
			return true
		}
	}
	return false
}

// isFromOtherSite reports whether a browser sent r for a page of another site. It detects this by
// headers that the browser adds. It cannot detect a GET request to a remote server without TLS,
// because browsers do not add the headers to such a request.
func isFromOtherSite(r *http.Request) bool {
	var check http.CrossOriginProtection
	return check.Check(&http.Request{Method: http.MethodPost, Header: r.Header, Host: r.Host, URL: r.URL}) != nil
}

// hasOnlyCertificate reports whether authentication is on and r is a request to the JSON gateway
// that has a client certificate but no token. Such a request would be anonymous, because the
// gateway does not accept the name in a certificate as a login (CVE-2018-16886). etcd is stricter:
// it rejects a gateway request with a client certificate even if the request has a token.
func (a *requestFilter) hasOnlyCertificate(r *http.Request) bool {
	if !strings.HasPrefix(r.URL.Path, gatewayPrefix) || !a.authEnabled() || r.Header.Get("Authorization") != "" {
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
		headers += ", if-match, if-none-match, last-event-id"
		h.Add("Access-Control-Expose-Headers", "ETag")
	}
	h.Add("Access-Control-Allow-Methods", methods)
	h.Add("Access-Control-Allow-Origin", origin)
	h.Add("Access-Control-Allow-Headers", headers)
}

// tlsKey is the context key for the TLS state of a connection. [http.Request.TLS] is unset, because
// the TLS handshake ends before net/http receives the connection.
type tlsKey struct{}

func contextWithTLS(ctx context.Context, c net.Conn) context.Context {
	if s, ok := c.(*conn); ok && s.tls != nil {
		return context.WithValue(ctx, tlsKey{}, s.tls)
	}
	return ctx
}

func connectionTLS(ctx context.Context) *tls.ConnectionState {
	state, _ := ctx.Value(tlsKey{}).(*tls.ConnectionState)
	return state
}
