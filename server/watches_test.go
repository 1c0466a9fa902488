package server

import (
	"fmt"
	"math/rand/v2"
	"runtime"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/test/harness/need"
	"github.com/concord-kv/concord/test/harness/poll"
)

// TestIdleWatchesHaveNoGoroutine checks that idle watches need no goroutine and
// still receive events.
func TestIdleWatchesHaveNoGoroutine(t *testing.T) {
	need.Long(t)
	const watches = 2000
	node, err := concord.Open(t.Context(), t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer node.Close()
	p := newMemberServer(t, node)
	defer func() {
		if err := p.end(); err != nil {
			t.Error(err)
		}
	}()
	stream, err := pb.NewWatchClient(p.conn).Watch(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	recv := func() *pb.WatchResponse {
		t.Helper()
		r, err := stream.Recv()
		if err != nil {
			t.Fatal(err)
		}
		return r
	}
	before := 0
	for i := range watches {
		if err := stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{
			Key: fmt.Appendf(nil, "k%d", i), ProgressNotify: i%2 == 0,
		}}}); err != nil {
			t.Fatal(err)
		}
		if r := recv(); !r.Created || r.WatchId != int64(i) {
			t.Fatalf("watch %d: %v", i, r)
		}
		if i == 0 {
			before = runtime.NumGoroutine() // includes those of the connection and the stream
		}
	}
	const others = 20 // goroutines for other work of the member
	for deadline := time.Now().Add(time.Minute); runtime.NumGoroutine() > before+others; runtime.Gosched() {
		if time.Now().After(deadline) {
			t.Fatalf("%d goroutines with %d watches, %d with one", runtime.NumGoroutine(), watches, before)
		}
	}
	for i := range watches {
		if _, err := node.Put(t.Context(), fmt.Sprint("k", i), "v"); err != nil {
			t.Fatal(err)
		}
		if r := recv(); r.WatchId != int64(i) || len(r.Events) != 1 {
			t.Fatalf("want an event of watch %d, got %v", i, r)
		}
	}
}

// The server combines the responses of watches that share a stream and a key. Each watch must still
// receive every revision in order, and no other response may overtake an event.
func TestManyWatchesOfOneKey(t *testing.T) {
	t.Parallel()
	const watches, puts = 200, 150
	node, err := concord.Open(t.Context(), t.TempDir())
	must(t, err)
	defer node.Close()
	p := newMemberServer(t, node)
	defer func() { must(t, p.end()) }()
	stream, err := pb.NewWatchClient(p.conn).Watch(t.Context())
	must(t, err)
	received := map[int64]int64{} // last revision of each open watch
	for range watches {
		must(t, stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte("k")}}}))
		r, err := stream.Recv()
		must(t, err)
		received[r.WatchId] = r.Header.Revision
	}
	last, responses := received[0]+puts, watches
	written := make(chan error, 1)
	go func() { written <- writeAndCancel(t, node, stream, puts) }()
	for unfinished := watches; unfinished > 0; responses++ {
		r, err := stream.Recv()
		must(t, err)
		switch rev, open := received[r.WatchId]; {
		case r.WatchId == -1:
			for id, rev := range received {
				if rev < r.Header.Revision {
					t.Fatalf("the server reported progress up to revision %d, but watch %d has received only revision %d", r.Header.Revision, id, rev)
				}
			}
		case !open:
			t.Fatalf("watch %d received a response after its cancellation", r.WatchId)
		case r.Canceled:
			delete(received, r.WatchId)
			if rev < last {
				unfinished--
			}
		default:
			for _, e := range r.Events {
				rev++
				if e.Kv.ModRevision != rev {
					t.Fatalf("watch %d received revision %d, want %d", r.WatchId, e.Kv.ModRevision, rev)
				}
			}
			received[r.WatchId] = rev
			if r.Header.Revision != rev {
				t.Fatalf("the header has revision %d, want %d", r.Header.Revision, rev)
			}
			if rev == last {
				unfinished--
			}
		}
	}
	must(t, <-written)
	poll.Until(t, "the metric to count each response", func() bool { return sentMessages(t, p.Server) >= responses })
}

// writeAndCancel writes values of different sizes to the key "k". Between the writes, it requests
// progress notifications and cancels some watches.
func writeAndCancel(t *testing.T, node *concord.Node, stream pb.Watch_WatchClient, puts int) (err error) {
	random := rand.New(rand.NewPCG(1, 2))
	for i := 0; i < puts && err == nil; i++ {
		if _, err = node.Put(t.Context(), "k", strings.Repeat("v", []int{1, 100, 300, 3000}[random.IntN(4)])); err != nil {
			break
		}
		switch random.IntN(10) {
		case 0:
			err = stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_ProgressRequest{}})
		case 1:
			err = stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CancelRequest{CancelRequest: &pb.WatchCancelRequest{WatchId: int64(i)}}})
		}
	}
	return err
}

// sentMessages returns the number of messages that the server has sent on all gRPC streams.
func sentMessages(t *testing.T, s *Server) (n int) {
	families, err := s.Metrics().Gather()
	must(t, err)
	for _, f := range families {
		if f.GetName() == "grpc_server_msg_sent_total" {
			for _, m := range f.Metric {
				n += int(m.GetCounter().GetValue())
			}
		}
	}
	return n
}
