package server

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/internal/api/httpapi"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/virtual"
)

// ruleCase is a request that a route must reject, with the expected status and a part of the
// response.
type ruleCase struct {
	header, value, body string
	status              int
	want                string
}

// jsonName returns a name that the JSON body of a route accepts, or "" if the route has no JSON
// body.
func jsonName(t *testing.T, route *httpapi.Route) string {
	if d := route.Declaration; d != nil {
		if !d.HasBody() {
			return ""
		}
		for _, f := range reflect.VisibleFields(d.Request) {
			if name, _, _ := strings.Cut(f.Tag.Get("json"), ","); name != "" {
				return name
			}
		}
	}
	name, ok := map[string]string{
		"GET /v1/keys": "", "PUT /v1/keys": "", "PATCH /v1/keys": "a", "DELETE /v1/keys": "", "GET /v1/watch": "",
	}[route.Method+" "+strings.TrimSuffix(route.Path, "/{key...}")]
	if !ok {
		t.Errorf("%s %s is missing from the table of handwritten routes", route.Method, route.Path)
	}
	return name
}

func ruleCases(t *testing.T, route *httpapi.Route) []ruleCase {
	cases := []ruleCase{
		{"Content-Encoding", "gzip", "{}", 415, "UNSUPPORTED_MEDIA"},
		{"Content-Encoding", "identity, br", "{}", 415, "UNSUPPORTED_MEDIA"},
	}
	switch {
	case !route.Conditional:
		cases = append(cases, ruleCase{"If-Match", `"1"`, "{}", 400, "one key"}, ruleCase{"If-None-Match", "*", "{}", 400, "one key"})
	case route.Method == http.MethodGet:
		cases = append(cases, ruleCase{"If-Match", `"1"`, "", 412, "CONDITION_FAILED"}, ruleCase{"If-None-Match", "*", "", 304, ""})
	default:
		cases = append(cases, ruleCase{"If-Match", `"1"`, "{}", 412, "CONDITION_FAILED"}, ruleCase{"If-None-Match", "*", "{}", 412, ""})
	}
	if route.Method != http.MethodGet {
		cases = append(cases, ruleCase{"Content-Range", "bytes 0-1/9", "{}", 400, "Content-Range"})
	}
	if name := jsonName(t, route); name != "" {
		for body, want := range map[string]string{
			fmt.Sprintf(`{%[1]q:null,%[1]q:null}`, name): "twice", `{"\ud800":null}`: "surrogate", "{\"\xff\":null}": "UTF-8",
		} {
			cases = append(cases, ruleCase{"Content-Type", "application/json", body, 400, want})
		}
	}
	return cases
}

// TestRESTRules checks that no route ignores a header or a part of a JSON body that changes the
// meaning of a request.
func TestRESTRules(t *testing.T) {
	t.Parallel()
	node, err := concord.Open(t.Context(), t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer node.Close()
	m := newMemberServer(t, node)
	defer func() {
		if err := m.end(); err != nil {
			t.Error(err)
		}
	}()
	if _, err := kv.Put(t.Context(), node, "k", "{}"); err != nil {
		t.Fatal(err)
	}
	send := func(method, target string, c ruleCase) *httptest.ResponseRecorder {
		w, r := httptest.NewRecorder(), httptest.NewRequestWithContext(t.Context(), method, target, strings.NewReader(c.body))
		if c.header != "" {
			r.Header.Set(c.header, c.value)
		}
		m.router.ServeHTTP(w, r)
		return w
	}
	for _, route := range m.router.APIRoutes() {
		target, _, wildcard := strings.Cut(route.Path, "{")
		if wildcard {
			target += "k"
		} else if route.Conditional {
			target += "?key=k"
		}
		for _, c := range ruleCases(t, &route) {
			if w := send(route.Method, target, c); w.Code != c.status || !strings.Contains(w.Body.String(), c.want) {
				t.Errorf("%s %s %+v: got %d %s", route.Method, target, c, w.Code, w.Body)
			}
		}
		for method, status := range map[string]int{http.MethodTrace: 405, http.MethodOptions: 200} {
			w := send(method, target, ruleCase{})
			allowed := strings.Split(w.Header().Get("Allow"), ", ")
			if w.Code != status || !slices.Contains(allowed, route.Method) || slices.Contains(allowed, "GET") != slices.Contains(allowed, "HEAD") {
				t.Errorf("%s %s: got %d with Allow %q, want %d with %s", method, target, w.Code, allowed, status, route.Method)
			}
		}
	}
}

// restText sends a request with a token to the first member, and returns the status and the body as
// one text.
func restText(f *rightsCluster, token, method, target, body string) string {
	r, err := http.NewRequestWithContext(f.t.Context(), method, f.members[0].base+target, strings.NewReader(body))
	if err != nil {
		return err.Error()
	}
	r.Header.Set("Authorization", "Bearer "+token)
	resp, err := f.members[0].web.Do(r)
	if err != nil {
		return err.Error()
	}
	defer resp.Body.Close()
	text, _ := io.ReadAll(resp.Body)
	return fmt.Sprintf("%d %s", resp.StatusCode, text)
}

// A token for the keys of a lock can list the lock. A waiting client whose token is revoked leaves
// the queue.
func TestRESTLockWithToken(t *testing.T) { virtual.Run(t, testRESTLockWithToken) }

func testRESTLockWithToken(t *testing.T) {
	f := newRightsCluster(t)
	holder, admin := prefixToken(f, "job/"), f.accessToken(kv.NewAccessToken{Roles: []string{kv.RootName}})
	want := func(token, method, target, body, part string) string {
		t.Helper()
		got := restText(f, token, method, target, body)
		if !strings.Contains(got, part) {
			t.Fatalf("%s %s: got %s, want %s", method, target, got, part)
		}
		return got
	}
	permission := kv.Permission{Access: kv.ReadWriteAccess, Key: []byte("job/"), End: kv.Prefix([]byte("job/"))}
	waiter := f.accessToken(kv.NewAccessToken{Name: "waiter", Permissions: []kv.Permission{permission}})
	want(holder, "POST", "/v1/locks/job?ttl=10m", "", "200 ")
	want(holder, "GET", "/v1/locks/job", "", `"held":true`)
	want(holder, "GET", "/v1/locks?prefix=jo", "", "403 ")
	failed := make(chan string, 1)
	go func() { failed <- restText(f, waiter, "POST", "/v1/locks/job?ttl=10m&wait=1m", "") }()
	for !strings.Contains(want(holder, "GET", "/v1/locks?prefix=job", "", "200 "), `"held":false`) && len(failed) == 0 {
		time.Sleep(5 * time.Millisecond)
	}
	want(admin, "DELETE", "/v1/auth/tokens/waiter", "", "200 ")
	if got := <-failed; !strings.HasPrefix(got, "401 ") {
		t.Errorf("the waiting client received %s, want the status 401", got)
	}
	if got := want(holder, "GET", "/v1/locks/job", "", `"held":true`); strings.Contains(got, `"held":false`) {
		t.Errorf("the failed request remains in the queue: %s", got)
	}
}

func TestRESTPrometheusKeepsUnhealthyInstances(t *testing.T) {
	virtual.Run(t, testRESTPrometheusKeepsUnhealthyInstances)
}

func testRESTPrometheusKeepsUnhealthyInstances(t *testing.T) {
	f := newRightsCluster(t)
	admin := f.accessToken(kv.NewAccessToken{Roles: []string{kv.RootName}})
	for _, body := range []string{
		`{"address":"127.0.0.1","port":2}`, `{"address":"127.0.0.1","port":1,"check":{"url":"tcp","interval":"1h"}}`,
	} {
		if got := restText(f, admin, "PUT", "/v1/services/web?ttl=1h", body); !strings.HasPrefix(got, "200 ") {
			t.Fatal(got)
		}
	}
	for query, want := range map[string]bool{
		"?format=prometheus": true, "/web?format=prometheus": true, "?format=prometheus&all=false": false, "?format=text": false, "": false,
	} {
		got := restText(f, admin, "GET", "/v1/services"+query, "")
		if !strings.Contains(got, "127.0.0.1:2") || strings.Contains(got, "127.0.0.1:1") != want {
			t.Errorf("%q: got %s; the unhealthy instance must be listed: %t", query, got, want)
		}
	}
}
