package history_test

import (
	"encoding/json"
	"fmt"
	"net/netip"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/observe"
)

var loopback = netip.MustParseAddr("127.0.0.1")

func (f *fixture) newest() kv.HistoryRecord {
	f.Helper()
	page, err := f.node.History().Records(f.ctx, kv.HistoryQuery{Audit: true, Limit: 1})
	f.check(err)
	return page.Records[0]
}

func TestAuthorOfEachInterface(t *testing.T) {
	t.Parallel()
	f := start(t)
	const message = "Größe: 100%\n\x1b[31m"
	ctx := kv.WithAuthor(f.ctx, kv.Author{Message: message, Interface: "forged", Address: netip.MustParseAddr("192.0.2.1")})
	expect := func(via, name, message string) {
		t.Helper()
		f.equal(f.newest().Author, kv.Author{Interface: via, Address: loopback, Name: name, Message: message})
	}
	for i := range 100 { // frequent calls use reusable streams
		f.write("a=1")
		expect(kv.InterfaceGRPC, "alice", "")
		if i%20 == 19 {
			_, err := f.Put(ctx, "a", "2")
			f.check(err)
			expect(kv.InterfaceGRPC, "alice", message)
		}
	}
	_, err := f.AddRole(ctx, "role")
	f.check(err)
	expect(kv.InterfaceGRPC, "alice", message)
	f.check(f.ChangeReadRules(ctx, kv.ReadChange{History: new(time.Hour)}))
	expect(kv.InterfaceHTTP, "alice", message)
	f.as(client.Config{}).write("a=3")
	expect(kv.InterfaceGRPC, "", "")

	headers := []string{"Concord-Author", "j%C3%BCrgen", "Concord-Message", "100% grün", "X-Forwarded-For", "192.0.2.1"}
	f.http("PUT /v1/keys/a", "4", headers...)
	expect(kv.InterfaceHTTP, "jürgen", "100% grün")
	f.http("POST /v3/kv/put", `{"key":"YQ=="}`, headers...)
	expect(kv.InterfaceGateway, "jürgen", "100% grün")
	f.http("PUT /v1/keys/a", "5", "Concord-Author", "x"+strings.Repeat("ü", 100), "Concord-Reverts", "-1")
	expect(kv.InterfaceHTTP, "x"+strings.Repeat("ü", 63), "")
}

func TestAddressOfRejectedCalls(t *testing.T) {
	t.Parallel()
	events := make(chan observe.Auth, 100)
	f := start(t, concord.Observe(observe.Observer{Auth: func(e observe.Auth) { events <- e }}))
	reader := f.enableAuth()(kv.ReadAccess, "in/")
	for name, call := range map[string]func(){
		"gRPC login":    func() { _, _ = f.as(client.Config{User: "root", Password: "wrong"}).Get(f.ctx, "a", kv.Strong) },
		"gateway login": func() { f.http("POST /v3/auth/authenticate", `{"name":"root","password":"wrong"}`) },
		"HTTP login": func() {
			f.http("POST /v1/login", `{"user":"root","password":"wrong"}`, wire.CookieHeader, "true")
		},
		"denied read": func() { _, _ = reader.Get(f.ctx, "a", kv.Strong) },
	} {
		call()
		if len(events) == 0 {
			t.Errorf("%s: no event", name)
		}
		for len(events) > 0 {
			if e := <-events; e.Address != loopback {
				t.Errorf("%s: got %+v, want the address %v", name, e, loopback)
			}
		}
	}
}

func TestRoutes(t *testing.T) {
	t.Parallel()
	f := start(t)
	f.write("p/a=1 p/b=\xff")
	written := f.newest().Time
	for !time.Now().After(written.Add(2 * time.Millisecond)) { // the next revision needs a later time
		time.Sleep(time.Millisecond)
	}
	f.write("p/a=2 -p/b")
	f.compact()
	at := url.QueryEscape(written.In(time.FixedZone("", 3600)).Format(time.RFC3339Nano))
	for _, c := range []struct {
		request, body string
		status        int
		want          string
	}{
		{"GET /v1/keys/p/a?rev=2", "", 200, "1"},
		{"GET /v1/keys/p/b?at=" + at, "", 200, "\xff"},
		{"GET /v1/keys?prefix=p/&at=" + strings.ReplaceAll(at, "%2B", "+"), "", 200, `"value_base64":"/w=="`},
		{"GET /v1/keys/p/c?rev=2", "", 404, "KEY_NOT_FOUND"},
		{"GET /v1/keys/p/a?at=14:05", "", 400, "time zone"},
		{"POST /v3/kv/range", `{"key":"cC9h","revision":2}`, 400, "has been compacted"},
		{"GET /v1/history?key=p/b&limit=1", "", 200, `"change":"delete","old":{"value_base64":"/w=="`},
		{"GET /v1/history?since=1h&author=bob", "", 200, `"records":[]`},
		{"GET /v1/history?key=", "", 400, "empty"},
		{"GET /v1/history?series=x", "", 400, "series"},
		{"GET /v1/audit?prefix=p/a&rev=2", "", 200, `"new":{"size":1,`},
		{"GET /v1/history/state?prefix=p/&rev=2&limit=1", "", 200, `"next":"`},
		{"GET /v1/history/diff?prefix=p/&at=" + at, "", 200, `"from":2,"to":3`},
		{"GET /v1/history/diff?prefix=p/", "", 400, "at=1h"},
		{"GET /v1/history/blame?prefix=", "", 200, `"stated_name":"alice"`},
		{"POST /v1/history/undo", `{"revisions":[]}`, 400, "empty"},
		{"POST /v1/history/undo", `{"prefix":"","rev":2}`, 400, "empty"},
		{"POST /v1/history/undo", `{"prefix":"p/","rev":0}`, 400, "positive"},
		{"POST /v1/history/undo", `{"revision":3}`, 400, "revision"},
		{"POST /v1/history/undo", `{}`, 404, "no change of the caller"},
		{"POST /v1/history/undo", `{"revisions":[2]}`, 409, "UNDO_CONFLICT"},
		{"POST /v1/history/undo", `{"revisions":[2],"dry_run":true}`, 200, `"refusal":"cannot revert`},
		{"POST /v1/history/purge", `{}`, 400, "missing"},
		{"POST /v1/history/purge", `{"key":"p/"}`, 404, "no value was purged"},
		{"PUT /v1/cluster/history", `{"add_exclude":[{"key":"s/"}]}`, 200, `"exclude":[{"key":"s/"}]`},
	} {
		if status, got := f.http(c.request, c.body); status != c.status || !strings.Contains(got, c.want) {
			t.Errorf("%s %s: got %d %s, want %d with %s", c.request, c.body, status, got, c.status, c.want)
		}
	}
	f.expect("p/a=2")
}

func TestPreviewOverHTTP(t *testing.T) {
	t.Parallel()
	f := start(t)
	f.fill(300) // several concurrent reads
	rev := f.write("-p/")
	preview := func() string {
		var res struct{ Request json.RawMessage }
		_, body := f.http("POST /v1/history/undo", fmt.Sprintf(`{"revisions":[%d],"dry_run":true,"force":true}`, rev))
		f.check(json.Unmarshal([]byte(body), &res))
		return string(res.Request)
	}
	outdated := preview()
	f.write("p/000001=other")
	status, _ := f.http("POST /v1/history/undo", outdated)
	f.equal(status, 409)
	f.expect("p/000001=other")
	if status, body := f.http("POST /v1/history/undo", preview()); status != 200 || !strings.Contains(body, `"keys":300`) {
		t.Fatalf("got %d %s, want 300 keys", status, body)
	}
	f.equal(f.newest().Author, kv.Author{Interface: kv.InterfaceHTTP, Address: loopback, Reverts: rev})
}
