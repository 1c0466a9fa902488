package server

import (
	"bufio"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/service"
	"github.com/concord-kv/concord/test/harness/virtual"
)

// serviceRequest sends a request to the first member. header contains pairs of a name and a value.
func serviceRequest(f *rightsCluster, token, line, body string, header ...string) *http.Response {
	method, target, _ := strings.Cut(line, " ")
	target = strings.Replace("/v1/services"+target, "/services/..", "", 1)
	r, err := http.NewRequestWithContext(f.t.Context(), method, f.members[0].base+target, strings.NewReader(body))
	f.must(nil, err)
	r.Header.Set("Authorization", "Bearer "+token)
	for i := 0; i < len(header); i += 2 {
		r.Header.Set(header[i], header[i+1])
	}
	resp, err := f.members[0].web.Do(r)
	f.must(nil, err)
	f.t.Cleanup(func() { _ = resp.Body.Close() })
	return resp
}

func prefixToken(f *rightsCluster, prefixes ...string) string {
	var token kv.NewAccessToken
	for _, p := range prefixes {
		token.Permissions = append(token.Permissions, kv.Permission{Access: kv.ReadWriteAccess, Key: []byte(p), End: kv.Prefix([]byte(p))})
	}
	return f.accessToken(token)
}

func TestServicePermissions(t *testing.T) { virtual.Run(t, testServicePermissions) }

func testServicePermissions(t *testing.T) {
	f := newRightsCluster(t)
	web, all := prefixToken(f, service.Prefix+"web/"), prefixToken(f, service.Prefix, service.CheckPrefix)
	const plain, checked = `{"address":"10.0.0.5","port":80,"tags":["v2"],"meta":{"a-b":"\"c\n"}}`, `{"address":"::1","port":1,"check":{"url":"tcp","interval":"1h","down_after":9}}`
	for _, c := range []struct {
		token, line, body string
		status            int
		want              string
	}{
		{web, "PUT /web?ttl=1h", plain, 200, `"id":"10.0.0.5:80"`},
		{web, "PUT /db", plain, 403, "_concord/services/db/"},
		{web, "PUT /web/b", checked, 403, "_concord/service-checks/web/"},
		{all, "PUT /web/b", checked, 200, `"url":"tcp://[::1]:1"`},
		{web, "GET /db", "", 403, ""},
		{web, "GET /db?watch", "", 403, ""},
		{web, "GET ", "", 403, ""},
		{web, "GET /Web?format=text", "", 200, "10.0.0.5:80 1\n"},
		{web, "GET /web?format=text&all", "", 200, "10.0.0.5:80 1\n[::1]:1 1\n"},
		{web, "GET /web?format=hosts&tag=V2", "", 200, "10.0.0.5\tweb.service.concord\n"},
		{web, "GET /web?format=prometheus&tag=v3", "", 200, "[]\n"},
		{all, "GET ?format=prometheus", "", 200, `"__meta_concord_meta_a_b":"\"c\n"`},
		{all, "GET ?format=text", "", 200, "web 10.0.0.5:80 1\n"},
		{all, "GET /none", "", 200, `{"name":"none","instances":[],"mass_failure":false}`},
		{all, "GET /a.b", "", 400, "invalid service name"},
		{all, "GET /web?format=xml", "", 400, "use json"},
		{all, "GET /web?tags=v2", "", 400, "use tag"},
		{all, "PUT /web", `{"address":"10.0.0.5"}`, 400, "invalid port 0"},
		{all, "PUT /web?ttl=10ms", plain, 400, "invalid TTL"},
		{all, "PUT /web/a", `{"service":"db"}`, 400, "another instance"},
		{all, "PUT /web/a", `{"address":"10.0.0.5","port":80,"check":{"script":"true"}}`, 400, "unknown field"},
		{all, "PUT /web/a", `{"address":"10.0.0.5","port":80,"check":{"url":"http://[fe80::1]/"}}`, 400, "link-local"},
		{web, "GET /web/b?all&format=text", "", 200, "[::1]:1 1\n"},
		{web, "GET /web/b", "", 200, `"instances":[]`},
		{web, "PUT /web/pg/1", plain, 200, `"id":"pg/1"`},
		{web, "PUT /../service-maintenance/web/pg%2F1?reason=new+disk", "", 200, `"disabled":true`},
		{web, "GET /web/pg/1?all", "", 200, `"state":"down","reason":"disabled: new disk","disabled":true`},
		{web, "PUT /../service-maintenance/web/pg/1", `{"reason":"x"}`, 400, "?reason="},
		{web, "PUT /../service-maintenance/web/nosuch", "", 404, "not registered"},
		{web, "PUT /../service-maintenance/db/a", "", 403, ""},
		{web, "DELETE /../service-maintenance/web/pg/1", "", 200, `"disabled":false`},
		{web, "DELETE /web/pg/1", "", 200, `"deregistered":true`},
		{web, "DELETE /web/b", "", 200, `"deregistered":true`},
		{web, "DELETE /web/b", "", 404, "not registered"},
		{web, "DELETE /web", "", 400, "no instance ID"},
		// A check that the caller may not delete remains only while the instance has the same
		// address and port.
		{all, "PUT /web/m", checked, 200, ""},
		{web, "PUT /web/m?ttl=1h", `{"address":"::1","port":1}`, 200, ""},
		{web, "GET /web/m", "", 200, `"instances":[]`}, // unknown until its first test, and then down
		{web, "PUT /web/m?ttl=1h", plain, 200, ""},
		{web, "GET /web/m?all", "", 200, `"state":"up"`},
	} {
		resp := serviceRequest(f, c.token, c.line, c.body)
		if text, _ := io.ReadAll(resp.Body); resp.StatusCode != c.status || !strings.Contains(string(text), c.want) {
			t.Errorf("%s: got %d %s, want %d with %q", c.line, resp.StatusCode, text, c.status, c.want)
		}
	}
}

func TestServiceEvents(t *testing.T) { virtual.Run(t, testServiceEvents) }

func testServiceEvents(t *testing.T) {
	f := newRightsCluster(t)
	token, writer := prefixToken(f, service.Prefix+"web/"), prefixToken(f, service.Prefix)
	if resp := serviceRequest(f, token, "GET /web?watch", "", "Origin", "https://other.example"); resp.StatusCode != http.StatusForbidden {
		t.Errorf("got the status %d for a page of another site, want 403", resp.StatusCode)
	}
	all := bufio.NewScanner(serviceRequest(f, token, "GET /web", "", "Accept", "text/event-stream").Body)
	tagged := bufio.NewScanner(serviceRequest(f, writer, "GET /web?watch&tag=v2&format=text", "").Body)
	expect := func(events *bufio.Scanner, want string) {
		t.Helper()
		for events.Scan() && !strings.HasPrefix(events.Text(), "data: ") {
		}
		if !strings.Contains(events.Text(), want) {
			t.Fatalf("got the event %q, want %q", events.Text(), want)
		}
	}
	expect(all, `"instances":[]`)
	expect(tagged, "# no instances")
	serviceRequest(f, writer, "PUT /db/a?ttl=1h", `{"address":"10.0.0.1","port":80}`)
	serviceRequest(f, writer, "PUT /web/a?ttl=1h", `{"address":"10.0.0.2","port":80}`)
	expect(all, "10.0.0.2")
	f.revoke(0, token)
	serviceRequest(f, writer, "PUT /web/b?ttl=1h", `{"address":"10.0.0.3","port":80,"tags":["v2"]}`)
	expect(tagged, "10.0.0.3:80 1")
	expect(all, badToken)
}

// TestSharedWatchesCheckPermissions checks that a stream does not use the rights of the watch that
// it shares with the streams of other callers.
func TestSharedWatchesCheckPermissions(t *testing.T) {
	virtual.Run(t, testSharedWatchesCheckPermissions)
}

func testSharedWatchesCheckPermissions(t *testing.T) {
	f := newRightsCluster(t)
	writer, stranger := prefixToken(f, service.Prefix, "l/"), prefixToken(f, "other/")
	for _, c := range []struct{ prefix, stream, change, body string }{
		{service.Prefix + "web/", "GET /web?watch&differences", "PUT /web/secret?ttl=1h", `{"address":"10.0.0.1","port":80}`},
		{"l/", "GET /../locks/l?watch", "POST /../locks/l?ttl=1h&value=secret", ""},
	} {
		token := prefixToken(f, c.prefix)
		permitted := bufio.NewScanner(serviceRequest(f, writer, c.stream, "").Body)
		revoked := serviceRequest(f, token, c.stream, "")
		if resp := serviceRequest(f, stranger, c.stream, ""); resp.StatusCode != http.StatusForbidden {
			t.Errorf("%s: got the status %d without a permission, want 403", c.stream, resp.StatusCode)
		}
		f.revoke(0, token)
		serviceRequest(f, writer, c.change, c.body)
		if text, _ := io.ReadAll(revoked.Body); strings.Contains(string(text), "secret") || !strings.Contains(string(text), badToken) {
			t.Errorf("%s: got %s after the revocation, want only an error", c.stream, text)
		}
		for !strings.Contains(permitted.Text(), "secret") {
			if !permitted.Scan() {
				t.Fatalf("%s: the stream of the other caller has ended: %v", c.stream, permitted.Err())
			}
		}
	}
}
