package keysapi_test

import (
	"bufio"
	"context"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/server"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// member is a member with a server.
type member struct {
	t    *testing.T
	node *concord.Node
	base string
	http *http.Client
}

func start(t *testing.T, options ...concord.Option) *member {
	t.Helper()
	node, err := concord.Open(t.Context(), t.TempDir(), append(options, concord.Name("n1"))...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = node.Close() })
	if err := node.Ready(t.Context()); err != nil {
		t.Fatal(err)
	}
	m, stop := serve(t, node)
	t.Cleanup(stop)
	return m
}

// serve starts a server for a member. The caller must call stop.
func serve(t *testing.T, node *concord.Node) (m *member, stop func()) {
	t.Helper()
	return serveStore(t, node, node)
}

// serveStore is like serve, for a store that wraps the member.
func serveStore(t *testing.T, store kv.Store, node *concord.Node) (m *member, stop func()) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s, err := server.New(store, node, server.Config{Listeners: []net.Listener{l}, Drain: time.Minute})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- s.Run(ctx) }()
	transport := new(http.Transport)
	m = &member{t, node, "http://" + l.Addr().String(), &http.Client{Transport: transport}}
	return m, func() {
		transport.CloseIdleConnections()
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	}
}

// send sends a request. request contains the method, the path and the query. header contains lines
// such as "If-Match: *".
func (m *member) send(request, header, body string) *http.Response {
	m.t.Helper()
	method, target, _ := strings.Cut(request, " ")
	r, err := http.NewRequestWithContext(m.t.Context(), method, m.base+target, strings.NewReader(body))
	if err != nil {
		m.t.Fatal(err)
	}
	for line := range strings.SplitSeq(header, "\n") {
		if name, value, ok := strings.Cut(line, ": "); ok {
			r.Header.Add(name, value)
		}
	}
	resp, err := m.http.Do(r)
	if err != nil {
		m.t.Fatal(err)
	}
	return resp
}

// call is a request and the expected response.
type call struct {
	request, header, body string
	status                int
	// want is the expected body, or a part of it if the status is not 200.
	want string
	// etag is the expected ETag without quotes, if it is not empty.
	etag string
}

// run sends the requests in order.
func (m *member) run(calls []call) {
	m.t.Helper()
	for _, c := range calls {
		resp := m.send(c.request, c.header, c.body)
		text, err := io.ReadAll(resp.Body)
		_ = resp.Body.Close()
		matches := string(text) == c.want || c.status != http.StatusOK && strings.Contains(string(text), c.want)
		if err != nil || resp.StatusCode != c.status || !matches || c.etag != "" && resp.Header.Get("ETag") != `"`+c.etag+`"` {
			m.t.Errorf("%s %s %.60s:\ngot  %d %s %q (%v)\nwant %d %q %q", c.request, c.header, c.body, resp.StatusCode, resp.Header.Get("ETag"), text, err, c.status, c.etag, c.want)
		}
	}
}

// TestKey writes, reads and deletes single keys. The first revision of a new store is 2.
func TestKey(t *testing.T) {
	m := start(t)
	m.run([]call{
		{"PUT /v1/keys/a/b", "", "text\n", 201, `{"revision":2}` + "\n", "2"},
		{"GET /v1/keys/a/b", "", "", 200, "text\n", "2"},
		{"GET /v1/keys?key=a/b", "Accept: */*", "", 200, "text\n", "2"},
		{"GET /v1/keys/a/b", "Accept: text/plain, Application/JSON;q=0.9", "", 200, `{"key":"a/b","value":"text\n","create_revision":2,"mod_revision":2,"version":1,"revision":2}` + "\n", "2"},
		{"HEAD /v1/keys/a/b", "", "", 200, "", "2"},
		{"PUT /v1/keys/a/b", "", "", 200, `{"revision":3}` + "\n", "3"},
		{"GET /v1/keys/a/b", "", "", 200, "", "3"},
		{"GET /v1/keys/a/b?rev=2", "", "", 200, "text\n", "2"},
		{"GET /v1/keys/a/b?consistency=eventual", "", "", 200, "", "3"},
		{"GET /v1/keys/a/b?rev=9", "", "", 400, "use a revision from a response", ""},
		{"GET /v1/keys/a/b?consistency=weak", "", "", 400, "strong, leader or eventual", ""},
		{"GET /v1/keys/a/b?rev=2&at=5s", "", "", 400, "cannot be combined", ""},
		{"GET /v1/keys/missing", "", "", 404, `"code":"not_found"`, ""},
		{"DELETE /v1/keys/a/b", "", "", 200, `{"deleted":1,"revision":4}` + "\n", ""},
		{"DELETE /v1/keys/a/b", "", "", 404, `"code":"not_found"`, ""},
		{"GET /v1/keys/", "", "", 400, "key is empty", ""},
		{"PUT /v1/keys", "", "x", 400, "key is empty", ""},
		{"POST /v1/keys/a", "", "x", 405, "use GET or PUT or PATCH or DELETE", ""},
		{"PUT /v1/keys/" + strings.Repeat("k", 2000), "", "x", 400, "key is too large", ""},
		{"PUT /v1/keys/a?if-match=3", "", "x", 400, `unknown parameter \"if-match\"`, ""},
		{"PUT /v1/keys/a", "Content-Range: bytes 0-1/5", "x", 400, "complete value", ""},
		{"PUT /v1/keys/a?lease=zz", "", "x", 400, "invalid lease ID", ""},
		{"PUT /v1/keys/a?lease=77", "", "x", 404, "lease not found", ""},
		{"PUT /v1/keys/a?ttl=x", "", "x", 400, "ttl=30s", ""},
		{"PUT /v1/keys/a?ttl=1h", "", "x", 201, `{"revision":5}` + "\n", "5"},
	})
	if kv, err := m.node.Get(t.Context(), "a", 0); err != nil || kv.Expires == 0 {
		t.Errorf("got %+v and %v, want a key with a TTL", kv, err)
	}
}

// TestCreated checks that the status is 201 only if the key did not exist before the write.
func TestCreated(t *testing.T) {
	start(t).run([]call{
		{"PUT /v1/keys/a", "", "1", 201, `{"revision":2}`, "2"},
		{"PUT /v1/keys/a", "", "1", 200, `{"revision":3}` + "\n", "3"},
		{"DELETE /v1/keys/a", "", "", 200, `{"deleted":1,"revision":4}` + "\n", ""},
		{"PUT /v1/keys?key=a", `If-None-Match: "3"`, "1", 201, `{"revision":5}`, "5"},
		{"PATCH /v1/keys/b", "", `{"x":1}`, 201, `{"revision":6}`, "6"},
		{"PATCH /v1/keys/b", "", `{"x":2}`, 200, `{"revision":7}` + "\n", "7"},
	})
}

// TestWindowsFiles sends JSON as Windows programs save it: with a byte-order mark, in UTF-8 and in
// UTF-16.
func TestWindowsFiles(t *testing.T) {
	start(t).run([]call{
		{"PUT /v1/keys/a", "", "\uFEFF{\"x\":1}\r\n", 201, `{"revision":2}`, "2"},
		{"PATCH /v1/keys/a", "", "\uFEFF{\"y\":2}\r\n", 200, `{"revision":3}` + "\n", "3"},
		{"PATCH /v1/keys/a", "", "\xff\xfe{\x00\"\x00\xe9\x00\"\x00:\x003\x00}\x00", 200, `{"revision":4}` + "\n", "4"},
		{"GET /v1/keys/a", "", "", 200, `{"x":1,"y":2,"é":3}`, "4"},
		{"POST /v1/txn", "", "\uFEFF" + `{"then":[{"delete":"a"}]}`, 200, `{"succeeded":true,"results":[{"deleted":1}],"revision":5}` + "\n", ""},
		{"POST /v1/txn", "", "\uFEFF{\"then\":[{\"delete\":\"caf\xe9\"}]}", 400, "not valid UTF-8", ""},
	})
}

// TestTooLarge checks the status 413, for bodies with and without the header Content-Length.
func TestTooLarge(t *testing.T) {
	m := start(t)
	for name, request := range map[string]string{
		"declared length": "PUT /v1/keys/a HTTP/1.1\r\nHost: localhost\r\nExpect: 100-continue\r\nContent-Length: 67108865\r\n\r\n",
		"JSON in chunks":  "POST /v1/cluster/add HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\r\n10001\r\n" + strings.Repeat(" ", 1<<16+1) + "\r\n0\r\n\r\n",
		"chunks":          "PATCH /v1/keys/a HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\r\n100001\r\n" + strings.Repeat(" ", 1<<20+1) + "\r\n0\r\n\r\n",
	} {
		conn, err := net.Dial("tcp", strings.TrimPrefix(m.base, "http://"))
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		_ = conn.SetDeadline(time.Now().Add(20 * time.Second)) // the member waits 30 s for a body
		if _, err := io.WriteString(conn, request); err != nil {
			t.Fatal(err)
		}
		resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
		if err != nil {
			t.Fatal(err)
		}
		text, _ := io.ReadAll(resp.Body)
		next := map[string]string{"declared length": "max-request-bytes", "JSON in chunks": "smaller body", "chunks": "smaller patches"}[name]
		_ = resp.Body.Close()
		if resp.StatusCode != http.StatusRequestEntityTooLarge || !strings.Contains(string(text), next) {
			t.Errorf("%s: got %s %s, want 413 and the next step", name, resp.Status, text)
		}
	}
}

// TestContentTypes checks that a browser never executes a value.
func TestContentTypes(t *testing.T) {
	m := start(t)
	for value, want := range map[string]string{
		"<html><script>alert(1)</script>": "text/plain; charset=utf-8", `{"a": 1}`: "application/json", "[1": "text/plain; charset=utf-8", "\xff\x00": "application/octet-stream",
	} {
		_ = m.send("PUT /v1/keys/a", "Content-Type: text/html", value).Body.Close()
		resp := m.send("GET /v1/keys/a", "", "")
		text, _ := io.ReadAll(resp.Body)
		_ = resp.Body.Close()
		if got := resp.Header.Get("Content-Type"); got != want || string(text) != value || resp.Header.Get("X-Content-Type-Options") != "nosniff" {
			t.Errorf("%q: got %q with %v, want %s", value, text, resp.Header, want)
		}
	}
}

// TestKeysInPaths checks that the member does not normalize the path: such keys would otherwise be
// other keys.
func TestKeysInPaths(t *testing.T) {
	m := start(t)
	for target, key := range map[string]string{
		"/v1/keys/registry//x":      "registry//x",
		"/v1/keys//":                "/",
		"/v1/keys/a/../b":           "a/../b",
		"/v1/keys/a/./b/":           "a/./b/",
		"/v1/keys/a%2Fb%3Fc%23":     "a/b?c#",
		"/v1/keys/%ff%00":           "\xff\x00",
		"/v1/keys/a+b%2Bc":          "a+b+c",
		"/v1/keys/caf%C3%A9":        "café",
		"/v1/keys?key=a%2F..%2F%FF": "a/../\xff",
		"/v1/keys?key=a+b%2Bc":      "a b+c",
	} {
		resp := m.send("PUT "+target, "", key)
		_ = resp.Body.Close()
		kv, err := m.node.Get(t.Context(), key, 0)
		if resp.StatusCode != http.StatusCreated || err != nil || string(kv.Value) != key {
			t.Errorf("PUT %s: %s, then the key %q has the value %q: %v", target, resp.Status, key, kv.Value, err)
		}
		m.run([]call{{request: "GET " + target, status: 200, want: key}})
	}
}

// TestConditions checks the headers If-Match and If-None-Match.
func TestConditions(t *testing.T) {
	start(t).run([]call{
		{"PUT /v1/keys/a", "If-Match: *", "x", 412, "does not exist", ""},
		{"PUT /v1/keys/a", "If-Match: \"7\"", "x", 412, "does not exist", ""},
		{"PUT /v1/keys/a", "If-None-Match: *", "1", 201, `{"revision":2}`, "2"},
		{"PUT /v1/keys/a", "If-None-Match: *", "x", 412, "exists at revision 2", "2"},
		{"PUT /v1/keys/a", "If-Match: \"2\"", "2", 200, `{"revision":3}` + "\n", "3"},
		{"PUT /v1/keys/a", "If-Match: \"2\"", "x", 412, "exists at revision 3", "3"},
		{"PUT /v1/keys/a", "If-Match: W/\"3\"", "x", 412, "exists at revision 3", "3"},
		{"PUT /v1/keys/a", "If-Match: \"3-gzip\"", "x", 412, "exists at revision 3", "3"},
		{"PUT /v1/keys/a", "If-Match: \"2\", \"3\"", "3", 200, `{"revision":4}` + "\n", "4"},
		{"PUT /v1/keys/a", "If-Match: \"2\"\nIf-Match: \"3\"", "x", 412, "exists at revision 4", "4"},
		{"PUT /v1/keys/a", "If-Match: 4", "4", 200, `{"revision":5}` + "\n", "5"},
		{"PUT /v1/keys/a", "If-Match: v4", "x", 400, "invalid header If-Match", ""},
		{"PUT /v1/keys/a", "If-Match: \"4", "x", 400, "invalid header If-Match", ""},
		{"PUT /v1/keys/a", "If-None-Match: \"5\"", "x", 412, "exists at revision 5", "5"},
		{"PUT /v1/keys/a", "If-None-Match: ", "x", 400, "If-None-Match is empty", ""},
		{"PATCH /v1/keys/a", "If-None-Match: ,", "{}", 400, "If-None-Match is empty", ""},
		{"DELETE /v1/keys/a", "If-None-Match: ", "", 400, "If-None-Match is empty", ""},
		{"PUT /v1/keys/a", "If-Match: ", "x", 400, "If-Match is empty", ""},
		{"GET /v1/keys/a", "If-None-Match: ", "", 200, "4", "5"},
		{"GET /v1/keys/a", "If-None-Match: \"5\"", "", 304, "", "5"},
		{"GET /v1/keys/a", "If-None-Match: \"1\", W/\"5\"", "", 304, "", "5"},
		{"GET /v1/keys/a", "If-None-Match: \"4\"", "", 200, "4", "5"},
		{"GET /v1/keys/a", "Accept: application/json\nIf-None-Match: \"5\"", "", 304, "", "5"},
		{"GET /v1/keys/a", "If-Match: \"05\"", "", 412, "exists at revision 5", "5"},
		{"PUT /v1/keys/a", "If-Match: \"+5\"", "x", 412, "exists at revision 5", "5"},
		{"GET /v1/keys/a", "If-None-Match: \"05\"", "", 200, "4", "5"},
		{"GET /v1/keys/a", "If-Match: , ,\"5\",", "", 200, "4", "5"},
		{"GET /v1/keys/a", "Accept: application/json;q=0", "", 200, "4", "5"},
		{"GET /v1/keys/a", "Accept: application/json; Q=0.000, text/plain", "", 200, "4", "5"},
		{"GET /v1/keys?prefix=a", "If-Match: \"5\"", "", 400, "one key", ""},
		{"GET /v1/keys/a", "Accept: application/json, text/plain, */*\nIf-None-Match: \"4\"", "", 200, `{"key":"a","value":"4","create_revision":2,"mod_revision":5,"version":4,"revision":5}` + "\n", "5"},
		{"GET /v1/keys/a", "If-Match: \"4\"", "", 412, "exists at revision 5", "5"},
		{"GET /v1/keys/b", "If-Match: *", "", 404, "KEY_NOT_FOUND", ""},
		{"DELETE /v1/keys/b", "If-Match: *", "", 412, "does not exist", ""},
		{"DELETE /v1/keys/a", "If-Match: \"4\"", "", 412, "exists at revision 5", "5"},
		{"DELETE /v1/keys/a", "If-Match: \"5\"", "", 200, `{"deleted":1,"revision":6}` + "\n", ""},
		{"DELETE /v1/keys?prefix=a", "If-Match: \"5\"", "", 400, "use POST /v1/txn", ""},
	})
}

// TestTxn checks transactions.
func TestTxn(t *testing.T) {
	start(t).run([]call{
		{"POST /v1/txn", "", `{"then":[{"put":"a","value":"1"},{"put":"b","value":{"x": [1]},"ttl":"1h"},{"put_base64":"/w==","value_base64":"/w=="}]}`, 200, `{"succeeded":true,"results":[{},{},{}],"revision":2}` + "\n", ""},
		{"GET /v1/keys/b", "", "", 200, `{"x": [1]}`, "2"},
		{"POST /v1/txn", "", `{"if":[{"key":"a","value":"1","mod_revision":2,"version":1,"create_revision":2},{"key":"c","exists":false},{"key_base64":"/w==","value_base64":"/w=="}],"then":[{"delete":"a"},{"get":"a"},{"get_prefix":"a"}]}`, 200, `{"succeeded":true,"results":[{"deleted":1},{"keys":[]},{"keys":[]}],"revision":3}` + "\n", ""},
		{"POST /v1/txn", "", `{"if":[{"key":"a","exists":true}],"then":[{"put":"a","value":""}],"else":[{"get_base64":"/w=="}]}`, 200, `{"succeeded":false,"results":[{"keys":[{"key_base64":"/w==","value_base64":"/w==","create_revision":2,"mod_revision":2,"version":1}]}],"revision":3}` + "\n", ""},
		{"POST /v1/txn", "", `{"if":[{"key":"b","exists":true},{"key":"a","value":"1"}],"then":[{"put":"a","value":""}]}`, 412, `the key \"a\" of condition 2 does not exist`, ""},
		{"POST /v1/txn", "", `{"if":[{"key":"b","value":"1"}],"then":[{"put":"a","value":""}]}`, 412, `the key \"b\" of condition 1 exists at revision 2`, ""},
		{"POST /v1/txn", "", `{"then":[{"delete_prefix":"b"}]}`, 200, `{"succeeded":true,"results":[{"deleted":1}],"revision":4}` + "\n", ""},
		{"POST /v1/txn", "", `{"then":[{"delete_prefix":""}]}`, 400, "delete_prefix is empty", ""},
		{"POST /v1/txn", "", `{"then":[{"put":"a"}]}`, 400, "put operation has no value", ""},
		{"POST /v1/txn", "", `{"then":[{"put":"a","get":"b"}]}`, 400, `operation 1 in the field \"then\"`, ""},
		{"POST /v1/txn", "", `{"then":[{"get":"a","ttl":"1s"}]}`, 400, "only for put", ""},
		{"POST /v1/txn", "", `{"then":[{"put":"a","value":"1","ttl":"soon"}]}`, 400, "invalid ttl", ""},
		{"POST /v1/txn", "", `{"then":[{"put":"a","value":"1"},{"put":"a","value":"2"}]}`, 400, "changes a key twice", ""},
		{"POST /v1/txn", "", `{"if":[{"key":"a"}],"then":[{"get":"a"}]}`, 400, "no comparison", ""},
		{"POST /v1/txn", "", `{"if":[{"exists":true}],"then":[{"get":"a"}]}`, 400, "the key is missing", ""},
		{"POST /v1/txn", "", `{"if":[{"key":"a","mod_revision":"2"}]}`, 400, "the field if.0.mod_revision has a JSON value of the wrong type or range: string", ""},
		{"POST /v1/txn", "", `{"than":[]}`, 400, "unknown field", ""},
		{"POST /v1/txn", "", "{\"then\":[{\"put\":\"caf\xe9\",\"value\":\"1\"}]}", 400, "not valid UTF-8", ""},
		{"POST /v1/txn", "", `{}`, 400, "no operations", ""},
	})
}
