package server

import (
	"encoding/json"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/internal/api/httpapi"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/kv"
)

// pageKinds classifies the pages outside of the HTTP API, by the start of their pattern.
var pageKinds = map[string]string{
	"/": "standard", "/metrics": "standard", "/ui": "standard", "GET /v1/openapi.yaml": "standard",
	// These pages answer as those of etcd, with which test/compat/gateway compares them.
	"/version": "etcd", "/health": "etcd", "/livez": "etcd", "/readyz": "etcd", "/debug/": "etcd", "/v3": "etcd",
	"/v1/": "unknown paths",
}

type httpResult struct {
	*http.Response
	body string
}

func (p *memberServer) send(t *testing.T, method, target, body string, header ...string) httpResult {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), method, p.base+target, strings.NewReader(body))
	must(t, err)
	for pair := range slices.Chunk(header, 2) {
		r.Header.Set(pair[0], pair[1])
	}
	r.Host = r.Header.Get("Host")
	resp, err := p.web.Transport.RoundTrip(r)
	must(t, err)
	defer resp.Body.Close()
	if resp.Header.Get("Content-Type") == "text/event-stream" {
		return httpResult{Response: resp}
	}
	text, err := io.ReadAll(resp.Body)
	must(t, err)
	return httpResult{resp, string(text)}
}

// wantJSONError checks the status of a response, and its body against the schema Error of the
// OpenAPI file.
func wantJSONError(t *testing.T, what string, got httpResult, status int) (e wire.Error) {
	t.Helper()
	err := json.Unmarshal([]byte(got.body), &e)
	if got.StatusCode != status || err != nil || e.Code == "" || e.Message == "" || !strings.HasPrefix(got.Header.Get("Content-Type"), "application/json") {
		t.Errorf("%s: got %s with the type %q and %s, want %d with a JSON error", what, got.Status, got.Header.Get("Content-Type"), got.body, status)
	}
	return e
}

// checkMethods checks a resource against RFC 9110: HEAD (9.3.2), 405 and Allow (15.5.6),
// Content-Type (8.3).
func checkMethods(t *testing.T, m *memberServer, target string, methods []string) {
	if slices.Contains(methods, http.MethodGet) {
		methods = append(methods, http.MethodHead)
		get, head := m.send(t, http.MethodGet, target, ""), m.send(t, http.MethodHead, target, "")
		for _, name := range []string{"Content-Type", "ETag", "Cache-Control", "Vary"} {
			if head.StatusCode != get.StatusCode || head.Header.Get(name) != get.Header.Get(name) && get.StatusCode/100 != 3 {
				t.Errorf("%s: HEAD has %s and the %s %q, GET has %s and %q", target, head.Status, name, head.Header.Get(name), get.Status, get.Header.Get(name))
			}
		}
		if get.body != "" && get.Header.Get("Content-Type") == "" || get.StatusCode == http.StatusInternalServerError {
			t.Errorf("GET %s: got %s with the type %q", target, get.Status, get.Header.Get("Content-Type"))
		}
	}
	slices.Sort(methods)
	for _, method := range []string{"GET", "HEAD", "PUT", "POST", "PATCH", "DELETE", "TRACE"} {
		if slices.Contains(methods, method) {
			continue
		}
		got := m.send(t, method, target, "")
		if allow := slices.Sorted(strings.SplitSeq(got.Header.Get("Allow"), ", ")); got.StatusCode != 405 || !slices.Equal(allow, methods) {
			t.Errorf("%s %s: got %s with Allow %q, want 405 with %q", method, target, got.Status, allow, methods)
		} else if method != http.MethodHead && strings.HasPrefix(target, httpapi.Prefix) {
			wantJSONError(t, method+" "+target, got, 405)
		}
	}
}

// checkRejections checks the errors that the server sends before it calls the handler of a route.
func checkRejections(t *testing.T, m *memberServer, route *httpapi.Route, target string) {
	what := route.Method + " " + target
	wantJSONError(t, what+" with an unknown host", m.send(t, route.Method, target, "", "Host", "other.example"), 421)
	if route.Method == http.MethodGet {
		return
	}
	wantJSONError(t, what+" from another site", m.send(t, route.Method, target, "", "Origin", "https://other.example"), 403)
	status, text := requestWithoutBody(t, m, route.Method, target, "", 1<<30)
	if status != 413 || strings.Contains(text, "max-request-bytes") != route.BodyFollowsSetting {
		t.Errorf("%s with a large body: got %d %s, want 413 with the limit that applies", what, status, text)
	}
}

// TestRFC9110 checks every route and page. TestRESTRules checks conditions and the headers that
// describe a body.
func TestRFC9110(t *testing.T) {
	t.Parallel()
	node, err := concord.Open(t.Context(), t.TempDir())
	must(t, err)
	defer node.Close()
	m := newMemberServer(t, node)
	defer func() { must(t, m.end()) }()
	_, err = kv.Put(t.Context(), node, "k", "{}")
	must(t, err)
	resources, pages := map[string][]string{}, maps.Clone(m.router.Requirements())
	for _, route := range m.router.APIRoutes() {
		target := route.Path
		if before, _, wildcard := strings.Cut(target, "{"); wildcard {
			target = before + "k"
		} else if target == "/v1/watch" {
			target += "?key=k"
		}
		resources[target] = append(resources[target], route.Method)
		delete(pages, route.Method+" "+route.Path)
		checkRejections(t, m, &route, target)
	}
	for pattern := range pages {
		kind := pageKinds[pattern]
		for start, k := range pageKinds {
			if len(start) > 1 && start != httpapi.Prefix && strings.HasPrefix(pattern, start) {
				kind = k
			}
		}
		switch kind {
		case "":
			t.Errorf("the page %s is missing from pageKinds", pattern)
		case "standard":
			resources[strings.TrimPrefix(pattern, "GET ")] = []string{http.MethodGet}
		}
	}
	for target, methods := range resources {
		checkMethods(t, m, target, methods)
	}
	wantJSONError(t, "an unknown path", m.send(t, http.MethodGet, "/v1/nothing", ""), 404)
	wantJSONError(t, "a duplicate name", m.send(t, http.MethodPost, "/v1/cluster/add", `{"name":"`+node.Name()+`","peer_addrs":["127.0.0.1:1"]}`), 409)
}
