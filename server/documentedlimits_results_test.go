package server_test

import (
	"fmt"
	"net/url"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/test/harness/need"
	"github.com/concord-kv/concord/test/harness/virtual"
)

func (m defaultMember) expectCount(request, part string, want int) {
	m.t.Helper()
	if got := strings.Count(textOf(m.expect(request, "", "", 200, "")), part); got != want {
		m.t.Errorf("%s: got %s %d times, want %d", request, part, got, want)
	}
}

func TestNumbersOfFilters(t *testing.T) {
	virtual.Run(t, func(t *testing.T) {
		m := startDefaultMember(t)
		list := func(n int) string { return "[" + strings.Repeat("5e-324,", n) + "1]" }
		for _, c := range []struct{ where, within, beyond string }{
			{`a != ""`, `{"a":"` + letters(1<<20-8) + `"}`, `{"a":"` + letters(1<<20-7) + `"}`},
			{`lower(raw) != ""`, letters(2 << 20), letters(2<<20 + 1)},
			{`any(value, 1 in value)`, list(12), list(3000)}, // milliseconds, and about two seconds
		} {
			m.fill("k", 1, 1, c.within)
			m.fill("k", 2, 2, c.beyond)
			request := "GET /v1/keys?keys-only&prefix=k&where=" + url.QueryEscape(c.where)
			if got := textOf(m.expect(request, "", "", 200, "k00001")); strings.Contains(got, "k00002") {
				t.Errorf("%s: got %s, want only the first key", c.where, got)
			}
		}
	})
}

func TestNumbersOfAuthors(t *testing.T) {
	virtual.Run(t, func(t *testing.T) {
		m := startDefaultMember(t)
		for extra := range 2 {
			key := fmt.Sprint("k", extra)
			m.expect("PUT /v1/keys/"+key, "Concord-Author: "+letters(128+extra)+"\nConcord-Message: "+letters(1024+extra), "", 201, "")
			a := resultOf[wire.HistoryPage](m.browser, "GET /v1/history?key="+key, "").Records[0].Author
			if len(a.StatedName) != 128 || len(a.Message) != 1024 {
				t.Errorf("%d bytes above the limits: got %d and %d bytes, want 128 and 1024", extra, len(a.StatedName), len(a.Message))
			}
		}
	})
}

func TestNumbersOfLeasePages(t *testing.T) {
	virtual.Run(t, func(t *testing.T) {
		m := startDefaultMember(t)
		m.grant(200, "")
		for i := range 11 {
			m.expect(fmt.Sprintf("PUT /v1/keys/%d?lease=1", i), "", "", 201, "")
			m.expectCount("GET /v1/leases", `"key":`, min(i+1, 10))
		}
		for pagesLeft := range 2 {
			m.expectCount("GET /v1/leases", `"id":`, 200)
			m.expectCount("GET /v1/leases", `"next":`, pagesLeft)
			m.expect("POST /v1/leases?ttl=1h", "", "", 200, "")
		}
	})
}

func TestNumbersOfSizesAndHistoryPages(t *testing.T) {
	need.Long(t)
	virtual.Run(t, func(t *testing.T) {
		m := startDefaultMember(t)
		const sizes, history = "GET /v1/keys?delimiter=/&keys-only&sizes&prefix=", "GET /v1/history?limit=20000&prefix="
		m.fill("many/", 1, 10_000, "v")
		m.expectCount(history+"many/", `"key":`, 10_000)
		m.fill("many/", 10_001, 19_900, "v") // the list itself also reads some keys
		m.expectCount(history+"many/", `"key":`, 10_000)
		m.expectCount(sizes+"many", `"value_bytes":19900`, 1)
		m.fill("many/", 19_901, 20_001, "v")
		m.expectCount(sizes+"many", `"value_bytes"`, 0)

		m.fill("large", 1, 17, letters(1<<20))
		m.expectCount(sizes+"large", `"value_bytes"`, 16)
		m.expectCount(history+"large", `"key":`, 4)
	})
}

func TestNumbersOfCombinedEvents(t *testing.T) {
	virtual.Run(t, func(t *testing.T) {
		m := startDefaultMember(t)
		for prefix, most := range map[string]int{"k": 1000, letters(1024 - 5): 64} {
			events := m.openLines("/v1/watch?keys-only&interval=1s&prefix=" + prefix)
			for omitted := range 2 {
				m.fill(prefix, 1, most+omitted, "")
				event := events.await(`"put"`)
				if got := strings.Count(event, `"put"`); got != most || strings.Count(event, `"omitted":1`) != omitted {
					t.Errorf("got %d changes and the end %s, want %d and %d omitted", got, event[len(event)-50:], most, omitted)
				}
			}
		}
	})
}

func TestNumberOfRetention(t *testing.T) {
	virtual.Run(t, func(t *testing.T) {
		m := startDefaultMember(t)
		m.fill("k", 1, 1, "old")
		m.fill("k", 1, 1, "new")
		keys := pb.NewKVClient(dial(t, m.addr, insecure.NewCredentials()))
		for _, c := range []struct {
			pause time.Duration
			want  codes.Code
		}{{10*time.Minute - time.Second, codes.OK}, {time.Minute + 4*time.Second, codes.OutOfRange}} {
			time.Sleep(c.pause)
			if _, err := keys.Range(t.Context(), &pb.RangeRequest{Key: []byte("k"), Revision: 2}); status.Code(err) != c.want {
				t.Errorf("after a further %v: got %v, want %v", c.pause, err, c.want)
			}
		}
	})
}
