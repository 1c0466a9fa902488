package servicesapi

import (
	"bufio"
	"context"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/internal/api/httpapi"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/service"
)

// pipeWriter lets a stream take over a connection.
type pipeWriter struct {
	http.ResponseWriter
	conn net.Conn
}

func (w pipeWriter) Hijack() (net.Conn, *bufio.ReadWriter, error) { return w.conn, nil, nil }

func newAPI(store kv.Store) *api {
	noLimit := func(context.Context) func(context.Context, int64) (func(), error) {
		return func(context.Context, int64) (func(), error) { return func() {}, nil }
	}
	return &api{Config: Config{Store: store, EventMemory: noLimit}}
}

// openStream follows the service web. The returned function returns the data of the next event.
func openStream(t *testing.T, a *api, q query) (next func() string) {
	t.Helper()
	client, server := net.Pipe()
	events := make(chan string, 16)
	go func() {
		defer close(events)
		for lines := bufio.NewScanner(client); lines.Scan(); {
			if data, ok := strings.CutPrefix(lines.Text(), "data: "); ok {
				events <- data
			}
		}
	}()
	streams := new(httpapi.Streams)
	t.Cleanup(streams.Close)
	r := httpapi.NewRequest(t.Context(), httptest.NewRequest(http.MethodGet, "/v1/services/web?watch", nil), nil, streams)
	r.Member = &httpapi.Member{
		RequireLeader: func(context.CancelCauseFunc) func() { return func() {} },
		KeepLogin:     func(context.Context, *http.Request) {},
	}
	q.format = wire.FormatJSON
	if err := a.watch(pipeWriter{ResponseWriter: httptest.NewRecorder(), conn: server}, r, "web", q); err != nil {
		t.Fatal(err)
	}
	return func() string {
		select {
		case data := <-events:
			return data
		case <-time.After(time.Minute):
			return "no event"
		}
	}
}

func register(t *testing.T, s kv.Store, id string) {
	in := service.Instance{Service: "web", ID: id, Address: "10.0.0.1", Port: 80}
	if _, err := service.Put(t.Context(), s, in, time.Hour); err != nil {
		t.Error(err)
	}
}

// TestFirstEventIncludesFinishedWrites joins a feed during its pause after an event.
func TestFirstEventIncludesFinishedWrites(t *testing.T) {
	for name, q := range map[string]query{"states": {}, "differences": {differences: true}} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				node := concordtest.Start(t, 1).Node(0)
				a := newAPI(node)
				register(t, node, "old")
				openStream(t, a, q)()
				register(t, node, "new")
				if first := openStream(t, a, q)(); !strings.Contains(first, `"new"`) {
					t.Errorf("got the first event %s, want the new instance", first)
				}
				if _, err := node.Txn(t.Context(), kv.Txn{Success: []kv.Op{{Kind: kv.OpPut, Key: []byte("other")}}}); err != nil {
					t.Fatal(err)
				}
				if first := openStream(t, a, q)(); !strings.Contains(first, `"new"`) {
					t.Errorf("got the first event %s after a write outside the service, want the instances", first)
				}
			})
		})
	}
}

func TestFirstEventWithoutQuorum(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := concordtest.Start(t, 3)
		register(t, c.Node(0), "old")
		c.Kill(1)
		c.Kill(2)
		time.Sleep(time.Minute)
		if first := openStream(t, newAPI(c.Node(0)), query{level: kv.Eventual})(); !strings.Contains(first, `"old"`) {
			t.Errorf("got the first event %s, want the instance", first)
		}
	})
}

// revokingStore permits one check before an event, calls revoked, and refuses all later checks.
type revokingStore struct {
	kv.Store
	revoked   func()
	isRevoked bool
}

func (s *revokingStore) Range(ctx context.Context, r kv.Range) (kv.RangeResult, error) {
	isCheck := r.KeysOnly && r.Level == kv.Eventual
	if isCheck && s.isRevoked {
		return kv.RangeResult{}, kv.ErrPermissionDenied
	}
	if isCheck {
		s.isRevoked = true
		defer s.revoked()
	}
	return s.Store.Range(ctx, r)
}

func TestDifferencesOmitChangesAfterRevocation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node := concordtest.Start(t, 1).Node(0)
		register(t, node, "old")
		store := &revokingStore{Store: node, revoked: func() {
			register(t, node, "secret")
			time.Sleep(time.Second)
		}}
		a := newAPI(store)
		feed, leave := a.healthy.Join("web", followHealthy(node, "web"))
		defer leave()
		synctest.Wait()
		if feed.Latest().Value == nil {
			t.Fatal("the feed has not started")
		}
		next := openStream(t, a, query{differences: true})
		if first := next(); !strings.Contains(first, `"old"`) || strings.Contains(first, "secret") {
			t.Errorf("got the event %s, want only the instance from before the revocation", first)
		}
		if last := next(); !strings.Contains(last, kv.ErrPermissionDenied.Error()) {
			t.Errorf("got the event %s, want the denial", last)
		}
	})
}
