package server

import (
	"cmp"
	"context"
	"encoding/base64"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/api/etcdapi/lockpb"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/virtual"
)

// The planted texts. No request of a restricted caller contains one of them.
const plantedKey, plantedValue, plantedService = "plantedkey", "plantedvalue", "plantedservice"

// plantedIn returns the planted texts that a response contains, also in base64 at any offset.
func plantedIn(response string) (found []string) {
	for _, text := range []string{plantedKey, plantedValue, plantedService} {
		forms := []string{text}
		for skipped := range 3 {
			whole := (len(text) - skipped) / 3 * 3
			forms = append(forms, base64.StdEncoding.EncodeToString([]byte(text[skipped:skipped+whole])))
		}
		if slices.ContainsFunc(forms, func(form string) bool { return strings.Contains(response, form) }) {
			found = append(found, text)
		}
	}
	return found
}

// plant stores the texts in all kinds of data below out/, and as a service.
func (f *tenantMember) plant(root string) {
	ctx := f.t.Context()
	f.must(f.node.Grant(ctx, kv.Grant{ID: keyLease, TTL: time.Hour}))
	f.must(f.node.Put(ctx, "out/leased/"+plantedKey, plantedValue, kv.WithLease(keyLease)))
	f.must(f.node.Put(ctx, "in/key", "x"))
	f.must(f.node.Capabilities().Quotas.SetQuota(ctx, kv.QuotaChange{Prefix: "out/", MaxKeys: new(int64(100))}))
	for _, r := range []httpRequest{
		{method: "PUT", path: "/v1/keys/out/key", body: plantedValue},
		{method: "PUT", path: "/v1/keys/out/" + plantedKey, body: "first " + plantedValue},
		{method: "PUT", path: "/v1/keys/out/" + plantedKey, body: plantedValue},
		{method: "PUT", path: "/v1/keys/out/deleted/" + plantedKey, body: plantedValue},
		{method: "DELETE", path: "/v1/keys/out/deleted/" + plantedKey},
		{method: "POST", path: "/v1/txn", body: `{"then":[{"put":"in/both","value":"x"},{"put":"out/both/` + plantedKey + `","value":"x"}]}`},
		{method: "POST", path: "/v1/locks/out/locks/" + plantedKey},
		{method: "POST", path: "/v1/queues/out/queues/" + plantedKey, body: `{"data":"` + plantedValue + `"}`},
		{method: "PUT", path: "/v1/services/" + plantedService + "/a", body: `{"address":"10.0.0.1","port":80}`},
		{method: "PUT", path: "/v1/readers?id=a", body: `{"name":"web","keys":["in/key","out/` + plantedKey + `"],"revision":1}`},
	} {
		if status, text := f.send(root, r.method, r.path, r.body); status >= 300 {
			f.t.Fatalf("%s %s: %d %s", r.method, r.path, status, text)
		}
	}
}

// plantedBodies are valid requests for the routes whose rows only test the right.
var plantedBodies = map[string][]string{
	"POST /v1/cluster/schemas/check": {
		`{"writes":[{"key":"_concord/schemas/out/","value":"strict\n{\"additionalProperties\":false}"}]}`,
		`{"writes":[{"key":"_concord/schemas/out/both/","value":"strict\n{\"additionalProperties\":false}"}]}`,
	},
	"PUT /v1/cluster/schemas": {`{"prefix":"out/both/","strict":true,"document":"{\"additionalProperties\":false}"}`},
	"POST /v1/history/undo":   {`{"revisions":[5],"dry_run":true}`, `{"revisions":[9],"dry_run":true}`},
	"POST /v1/txn":            {`{"then":[{"get":"out/key"}]}`, `{"if":[{"key":"out/key","exists":false}],"then":[{"put":"in/new","value":"x"}]}`},
}

// plantedQueries widen a read as far as its route has these parameters.
var plantedQueries = []url.Values{
	{}, {"prefix": {""}}, {"prefix": {"in/"}}, {"prefix": {"out/"}}, {"prefix": {kv.ReservedPrefix}}, {"key": {"out/key"}},
	{"prefix": {"out/"}, "rev": {"1"}}, {"keys": {"true"}, "since": {"1h"}}, {"values": {"true"}}, {"own": {"true"}},
}

// plantedRequests returns requests for every page, every route and every method of the gateway.
func (f *tenantMember) plantedRequests() (all []httpRequest) {
	router := f.members[0].router
	for pattern, asks := range router.Requirements() {
		page, _ := pageOf(pattern)
		if asks == "method" || page.once || strings.HasPrefix(pattern, "/debug/pprof/") { // profiles contain only code
			continue
		}
		method, path, ok := strings.Cut(pattern, " ")
		if !ok {
			method, path = http.MethodGet, pattern
		}
		path, _, _ = strings.Cut(strings.ReplaceAll(path, "{name}", "nosuch"), "{")
		target := cmp.Or(page.target, path)
		for _, body := range append([]string{page.body}, plantedBodies[pattern]...) {
			all = append(all, httpRequest{method: method, path: target, body: body})
		}
		if method != http.MethodGet {
			continue
		}
		all = append(all, httpRequest{method: method, path: strings.ReplaceAll(target, "in/", "out/")})
		for _, query := range plantedQueries {
			all = append(all, httpRequest{method: method, path: path + "?" + query.Encode()})
		}
	}
	for _, r := range rows() {
		waits := strings.HasSuffix(r.method, "/Snapshot") || strings.Contains(r.method, "election") || strings.Contains(r.method, "lockpb")
		if r.changesState || waits || r.inner != "" {
			continue
		}
		for _, path := range routesOf(f.method(r.method)) {
			all = append(all, httpRequest{method: http.MethodPost, path: path, body: r.body})
		}
	}
	return all
}

// responseTo returns a response with its headers. Of a stream, it returns the start.
func (f *tenantMember) responseTo(v httpRequest) string {
	ctx, cancel := context.WithTimeout(f.t.Context(), callTimeout)
	defer cancel()
	r, err := http.NewRequestWithContext(ctx, v.method, f.members[0].base+v.path, strings.NewReader(v.body))
	if err != nil {
		f.t.Error(err)
		return ""
	}
	if v.token != "" {
		r.Header.Set("Authorization", "Bearer "+v.token)
	}
	resp, err := f.members[0].web.Do(r)
	if err != nil {
		f.t.Error(err)
		return ""
	}
	defer resp.Body.Close()
	if strings.Contains(v.path, "/watch") {
		defer time.AfterFunc(20*time.Millisecond, cancel).Stop()
	}
	data, _ := io.ReadAll(resp.Body) // a stream ends with an error
	return fmt.Sprint(resp.Header, string(data))
}

// mayReveal lists the exceptions that the manual states: the audit names all changed keys, but has
// no values.
var mayReveal = map[string][]string{kv.AuthAdminRole: {plantedKey + " /v1/audit", plantedService + " /v1/audit"}}

// TestNoRouteRevealsPlantedTexts searches the responses of every route, as each restricted role.
func TestNoRouteRevealsPlantedTexts(t *testing.T) { virtual.Run(t, testNoRouteRevealsPlantedTexts) }

func testNoRouteRevealsPlantedTexts(t *testing.T) {
	f := newTenantMember(t)
	f.schema = lockpb.New()
	root := f.token("admin", kv.RootName)
	f.plant(root)
	requests := f.plantedRequests()
	callers := map[string]string{"anonymous": "", "user": f.userToken("carol"), "no rights": f.tokenOf(kv.NewAccessToken{})}
	for _, right := range []string{"in/", "_concord/schemas/out/", kv.ClusterRole, kv.AuthAdminRole, kv.BackupRole, kv.TelemetryRole} {
		callers[right] = f.token("", right)
	}
	callers["writer"] = f.tokenOf(kv.NewAccessToken{Permissions: []kv.Permission{{Access: kv.WriteAccess, Key: []byte("out/key")}}})
	var group sync.WaitGroup
	for name, token := range callers {
		group.Go(func() {
			for _, r := range requests {
				r.token = token
				path, _, _ := strings.Cut(r.path, "?")
				for _, text := range plantedIn(f.responseTo(r)) {
					if !slices.Contains(mayReveal[name], text+" "+path) {
						t.Errorf("%s: %s %s %s reveals %s", name, r.method, r.path, r.body, text)
					}
				}
			}
		})
	}
	group.Wait()

	for path, want := range map[string]int{"/v1/keys?prefix=": 3, "/v1/services": 1} { // the search itself works
		if found := plantedIn(f.responseTo(httpRequest{method: http.MethodGet, path: path, token: root})); len(found) != want {
			t.Errorf("root finds %q in %s, want %d texts", found, path, want)
		}
	}
}
