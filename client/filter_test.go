package client_test

import (
	"context"
	"fmt"
	"iter"
	"net"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest"
	"github.com/concord-kv/concord/server"
	"github.com/concord-kv/concord/test/harness/need"
)

// etcdServer forwards requests to a Concord server, but ignores Concord's fields, as etcd does.
type etcdServer struct {
	pb.UnimplementedKVServer
	pb.UnimplementedWatchServer
	conn *grpc.ClientConn
}

func (s *etcdServer) Range(ctx context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error) {
	r.ProtoReflect().SetUnknown(nil)
	return pb.NewKVClient(s.conn).Range(ctx, r)
}

func (s *etcdServer) Watch(stream pb.Watch_WatchServer) error {
	up, err := pb.NewWatchClient(s.conn).Watch(stream.Context())
	if err != nil {
		return err
	}
	go func() {
		for {
			r, err := stream.Recv()
			if err != nil {
				return
			}
			if c := r.GetCreateRequest(); c != nil {
				c.ProtoReflect().SetUnknown(nil)
			}
			if up.Send(r) != nil {
				return
			}
		}
	}()
	for {
		r, err := up.Recv()
		if err != nil {
			return err
		}
		if err := stream.Send(r); err != nil {
			return err
		}
	}
}

// serveAsEtcd returns the address of an etcdServer for the Concord server at addr.
func serveAsEtcd(t *testing.T, addr string) string {
	t.Helper()
	conn, err := grpc.NewClient(addr, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := grpc.NewServer(grpc.WaitForHandlers(true))
	pb.RegisterKVServer(s, &etcdServer{conn: conn})
	pb.RegisterWatchServer(s, &etcdServer{conn: conn})
	done := make(chan error, 1)
	go func() { done <- s.Serve(l) }()
	t.Cleanup(func() {
		s.Stop()
		<-done
		_ = conn.Close()
	})
	return l.Addr().String()
}

// TestFilter runs the same queries on a server that supports conditions, and on a server that
// ignores them.
func TestFilter(t *testing.T) {
	need.Long(t)
	t.Parallel()
	for _, kind := range []string{"concord", "etcd"} {
		t.Run(kind, func(t *testing.T) {
			m := concordtest.Start(t, 1).Node(0) // kvtest.Model is slow with thousands of keys.
			addr, _ := serveCluster(t, m, m, server.Config{})
			if kind == "etcd" {
				addr = serveAsEtcd(t, addr)
			}
			c := open(t, client.Config{Endpoints: []string{addr}})
			testFind(t, m, c)
			testWatchFiltered(t, m, c)
		})
	}
}

func testFind(t *testing.T, m kv.KV, c *client.Client) {
	for i := range 2500 {
		if _, err := kv.Put(t.Context(), m, fmt.Sprintf("svc/%04d", i), fmt.Sprintf(`{"up":%t,"n":%d}`, i%2 == 0, i)); err != nil {
			t.Fatal(err)
		}
	}
	r := kv.Range{Key: []byte("svc/"), End: []byte("svc0")}
	res, err := c.Find(t.Context(), r, "up && n >= 10")
	if err != nil || len(res.KVs) != 1245 || res.More || res.Count != 1245 || res.Scanned != 2500 || res.Revision != 2501 {
		t.Errorf("found %d of %d, more %v, scanned %d, revision %d: %v", len(res.KVs), res.Count, res.More, res.Scanned, res.Revision, err)
	}
	r.Limit, r.KeysOnly, r.Revision = 1, true, 11
	res, err = c.Find(t.Context(), r, "n > 7")
	if err != nil || len(res.KVs) != 1 || string(res.KVs[0].Key) != "svc/0008" || !res.More || res.KVs[0].Value != nil {
		t.Errorf("with limit 1 at revision 11: %+v, %v", res, err)
	}
	if _, err := c.Find(t.Context(), r, "n >"); kv.CodeOf(err) != kv.InvalidArgument {
		t.Errorf("invalid condition: %v, want an invalid argument", err)
	}
}

// eventsOf returns the next events of a watch as text, such as "enter a, leave b". It skips other
// batches.
func eventsOf(t *testing.T, next func() (kv.WatchBatch, error, bool)) string {
	t.Helper()
	for {
		b, err, ok := next()
		if err != nil || !ok {
			t.Fatalf("the watch has ended: %v", err)
		}
		var out []string
		for _, ev := range b.Events {
			out = append(out, fmt.Sprintf("%v %s", ev.Match, ev.KV.Key))
			if ev.Prev != nil {
				t.Errorf("event %v %s has a previous state, which was not requested", ev.Match, ev.KV.Key)
			}
		}
		if len(out) > 0 {
			return strings.Join(out, ", ")
		}
	}
}

func testWatchFiltered(t *testing.T, m kv.KV, c *client.Client) {
	w := client.FilteredWatch{
		WatchRequest: kv.WatchRequest{Key: []byte("svc/"), End: []byte("svc0")},
		Where:        "up && n < 3", Changed: true, Initial: true,
	}
	next, stop := iter.Pull2(c.WatchFiltered(t.Context(), w))
	defer stop()
	if got, want := eventsOf(t, next), "initial svc/0000, initial svc/0002"; got != want {
		t.Errorf("initial state %q, want %q", got, want)
	}
	if b, err, _ := next(); len(b.Events) > 0 || err != nil {
		t.Errorf("after the initial state: %+v, %v; want an empty batch", b, err)
	}
	for _, put := range [][2]string{
		{"svc/0001", `{"up":true,"n":1}`}, {"svc/0009", `{"up":true,"n":9}`}, {"svc/0002", `{"up":true,"n":2}`},
		{"svc/0002", `{"up":true,"n":0}`}, {"svc/0000", "text"},
	} {
		if _, err := kv.Put(t.Context(), m, put[0], put[1]); err != nil {
			t.Fatal(err)
		}
	}
	for _, want := range []string{"enter svc/0001", "change svc/0002", "leave svc/0000"} {
		if got := eventsOf(t, next); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

// TestWatchFilteredAfterCompaction compacts changes before the watch has received them. The watch
// must yield the keys that differ, and continue.
func TestWatchFilteredAfterCompaction(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		watch client.FilteredWatch
		want  []string
	}{
		{client.FilteredWatch{Where: "n > 0"}, []string{"change changed, enter new, change same", "leave deleted, leave zero"}},
		{client.FilteredWatch{Where: "n > 0", Changed: true}, []string{"change changed, enter new", "leave deleted, leave zero"}},
		{client.FilteredWatch{}, []string{"change changed, enter new, change same, change zero", "leave deleted"}},
	} {
		m := kvtest.NewModel(kv.Limits{})
		addr, _ := serve(t, m, server.Config{})
		set := func(n int, keys ...string) (rev kv.Revision) {
			for _, key := range keys {
				res, err := kv.Put(t.Context(), m, key, fmt.Sprintf(`{"n":%d}`, n))
				if err != nil {
					t.Fatal(err)
				}
				rev = res.Revision
			}
			return rev
		}
		set(1, "changed", "deleted", "same", "unchanged", "zero")
		c.watch.Key, c.watch.End, c.watch.Initial = []byte("a"), []byte{0}, true
		next, stop := iter.Pull2(open(t, client.Config{Endpoints: []string{addr}}).WatchFiltered(t.Context(), c.watch))
		defer stop()
		eventsOf(t, next) // the watch starts with the next call
		if _, err := kv.Delete(t.Context(), m, "deleted"); err != nil {
			t.Fatal(err)
		}
		set(2, "changed", "new")
		set(1, "same")
		if _, err := m.Compact(t.Context(), set(0, "zero")); err != nil {
			t.Fatal(err)
		}
		for _, want := range c.want {
			if got := eventsOf(t, next); got != want {
				t.Errorf("%+v: got %q, want %q", c.watch, got, want)
			}
		}
		set(3, "unchanged")
		if got, want := eventsOf(t, next), "change unchanged"; got != want {
			t.Errorf("%+v: got %q, want %q", c.watch, got, want)
		}
	}
}

// TestWatchFilteredAdvances checks that a watch reports the current revision while no change
// matches. A new stream then starts after the compacted revisions.
func TestWatchFilteredAdvances(t *testing.T) {
	t.Parallel()
	m := kvtest.NewModel(kv.Limits{})
	first, stopFirst := serve(t, m, server.Config{})
	second, _ := serve(t, m, server.Config{})
	c := open(t, client.Config{Endpoints: []string{first, second}})
	w := client.FilteredWatch{WatchRequest: kv.WatchRequest{Key: []byte("a"), Progress: 10 * time.Millisecond}, Where: "up"}
	next, stop := iter.Pull2(c.WatchFiltered(t.Context(), w))
	defer stop()
	put := func(value string) kv.Revision {
		res, err := kv.Put(t.Context(), m, "a", value)
		if err != nil {
			t.Fatal(err)
		}
		return res.Revision
	}
	next()
	put(`{"up":false}`)
	last := put(`{"up":false}`)
	for rev := kv.Revision(0); rev < last; {
		b, err, ok := next()
		rev = b.Revision
		if err != nil || !ok || len(b.Events) > 0 {
			t.Fatalf("got %+v and %v, want a progress notification", b, err)
		}
	}
	if _, err := m.Compact(t.Context(), last); err != nil {
		t.Fatal(err)
	}
	stopFirst()
	put(`{"up":true}`)
	if got, want := eventsOf(t, next), "enter a"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

// TestProgressRetainsServerKind requests a progress notification, whose header has none of
// Concord's fields. The client must then still accept requests that etcd does not support, such as
// a TTL.
func TestProgressRetainsServerKind(t *testing.T) {
	t.Parallel()
	m := kvtest.NewModel(kv.Limits{})
	addr, _ := serve(t, m, server.Config{})
	c := open(t, client.Config{Endpoints: []string{addr}})
	requests := make(chan struct{}, 1)
	next, stop := iter.Pull2(c.Watch(t.Context(), kv.WatchRequest{Key: []byte("a"), ProgressRequests: requests}))
	defer stop()
	for range 2 { // the first batch, then the notification
		if _, err, ok := next(); err != nil || !ok {
			t.Fatalf("the watch has ended: %v", err)
		}
		requests <- struct{}{}
	}
	if _, err := c.Put(t.Context(), "b", "1", kv.WithTTL(time.Minute)); err != nil {
		t.Errorf("put with a TTL after a progress notification: %v", err)
	}
}
