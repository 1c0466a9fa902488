package server

import (
	"bufio"
	"context"
	"fmt"
	"net"
	"net/http"
	"runtime/pprof"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/coord"
	"github.com/concord-kv/concord/internal/server/limits"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest"
	"github.com/concord-kv/concord/test/harness/need"
	"github.com/concord-kv/concord/test/harness/poll"
)

// reservingStore is a store that reserves 100 KiB for each result, although the response is small.
type reservingStore struct{ kv.Store }

func reserve(f func(int64) error) error {
	if f == nil {
		return nil
	}
	return f(100 << 10)
}

func (s reservingStore) Range(ctx context.Context, r kv.Range) (kv.RangeResult, error) {
	if err := reserve(r.Reserve); err != nil {
		return kv.RangeResult{}, err
	}
	return s.Store.Range(ctx, r)
}

func (s reservingStore) Txn(ctx context.Context, t kv.Txn) (kv.TxnResult, error) {
	if err := reserve(t.Reserve); err != nil {
		return kv.TxnResult{}, err
	}
	return s.Store.Txn(ctx, t)
}

// TestSmallResponseReleasesMemory checks that the reserved memory is released after a response was
// sent, also if the response is much smaller than the reserved memory.
func TestSmallResponseReleasesMemory(t *testing.T) {
	t.Parallel()
	s, conn := serveWithResults(t, reservingStore{kvtest.NewModel(kv.Limits{})}, leaderCluster{}, 1<<30)
	client := pb.NewKVClient(conn)
	read := &pb.RangeRequest{Key: []byte("a"), RangeEnd: []byte("b"), SortTarget: pb.RangeRequest_MOD}
	for name, call := range map[string]func() error{
		"Range": func() error {
			_, err := client.Range(t.Context(), read)
			return err
		},
		"Txn": func() error {
			_, err := client.Txn(t.Context(), &pb.TxnRequest{Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestRange{RequestRange: read}}}})
			return err
		},
		"RangeStream": func() error {
			stream, err := client.RangeStream(t.Context(), read)
			if err == nil {
				_, err = stream.Recv()
			}
			return err
		},
	} {
		must(t, call())
		poll.Until(t, name+" releases its memory", func() bool { return s.limits.Results.Used() == 0 })
	}
}

// runServer runs a server until the test ends. It calls prepare before the server starts.
func runServer(t *testing.T, store kv.Store, cluster kv.Cluster, cfg Config, prepare func(*Server)) *Server {
	t.Helper()
	cfg.Addrs = []string{"127.0.0.1:0"}
	s, err := New(store, cluster, cfg)
	must(t, err)
	prepare(s)
	ctx, stop := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- s.Run(ctx) }()
	t.Cleanup(func() {
		stop()
		must(t, <-done)
	})
	return s
}

// serveWithResults starts a server whose results can use size bytes, and connects to it.
func serveWithResults(t *testing.T, store kv.Store, cluster kv.Cluster, size int64) (*Server, *grpc.ClientConn) {
	t.Helper()
	s := runServer(t, store, cluster, Config{}, func(s *Server) { s.limits.Results = limits.NewPool(size) })
	conn, err := grpc.NewClient(s.Addrs()[0].String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	must(t, err)
	t.Cleanup(func() { _ = conn.Close() })
	return s, conn
}

// TestEventsWaitForMemory checks that each kind of watch waits for the memory of a large event, and
// releases this memory while the watch remains open.
func TestEventsWaitForMemory(t *testing.T) {
	t.Parallel()
	node, err := concord.Open(t.Context(), t.TempDir())
	must(t, err)
	t.Cleanup(func() { must(t, node.Close()) })
	const size = 500 << 10
	_, err = kv.Put(t.Context(), node, "a", strings.Repeat("x", size))
	must(t, err)
	s, conn := serveWithResults(t, node, node, 8<<20)
	overHTTP := func(method, path, body string) error {
		r, _ := http.NewRequestWithContext(t.Context(), method, fmt.Sprint("http://", s.Addrs()[0], path), strings.NewReader(body))
		r.Close = true
		resp, err := http.DefaultClient.Do(r)
		if err != nil {
			return err
		}
		t.Cleanup(func() { _ = resp.Body.Close() })
		lines, line := bufio.NewReader(resp.Body), ""
		for err == nil && len(line) < size {
			line, err = lines.ReadString('\n')
		}
		return err
	}
	for name, receive := range map[string]func() error{
		"event stream": func() error { return overHTTP("GET", "/v1/watch?after=1", "") },
		"gateway": func() error {
			return overHTTP("POST", "/v3/watch", `{"create_request":{"key":"YQ==","start_revision":2}}`)
		},
		"gRPC": func() error {
			w, err := pb.NewWatchClient(conn).Watch(t.Context())
			if err == nil {
				err = w.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte("a"), StartRevision: 2}}})
			}
			for r := new(pb.WatchResponse); err == nil && len(r.Events) == 0; {
				r, err = w.Recv()
			}
			return err
		},
	} {
		results := s.limits.Results
		all := results.TryReserve(nil, results.Size())
		received := make(chan error, 1)
		go func() { received <- receive() }()
		poll.Until(t, name+" waits for memory", func() bool { return results.Waiting() == 1 })
		results.Release(all)
		must(t, <-received)
		poll.Until(t, name+" releases its memory", func() bool { return results.Used() == 0 })
	}
}

// TestListsReserveMemory checks that the routes which decode many keys count the decoded keys, and
// only those.
func TestListsReserveMemory(t *testing.T) {
	need.Long(t)
	t.Parallel()
	store := kvtest.NewModel(kv.Limits{Ops: 3600})
	s, _ := serveWithResults(t, store, leaderCluster{}, 1<<20)
	lease, err := store.Grant(t.Context(), kv.Grant{TTL: time.Hour})
	must(t, err)
	var puts []kv.Op
	for i := range 1200 {
		for _, key := range []string{"locks/%d/" + lease.ID.String(), "other/%d", kv.ReservedPrefix + "services/web/%d"} {
			puts = append(puts, kv.Op{Kind: kv.OpPut, Key: fmt.Appendf(nil, key, i), Lease: lease.ID})
		}
	}
	_, err = store.Txn(t.Context(), kv.Txn{Success: puts})
	must(t, err)
	for path, fits := range map[string]bool{
		"/v1/locks?prefix=locks/": false, "/v1/locks/locks": false, "/v1/services": false, "/v1/services/web": false,
		"/v1/locks?prefix=other/": true, "/v1/locks?prefix=locks/11": true,
	} {
		r, _ := http.NewRequestWithContext(t.Context(), "GET", fmt.Sprint("http://", s.Addrs()[0], path), nil)
		r.Close = true
		resp, err := http.DefaultClient.Do(r)
		must(t, err)
		must(t, resp.Body.Close())
		if want := map[bool]int{true: http.StatusOK, false: http.StatusTooManyRequests}[fits]; resp.StatusCode != want {
			t.Errorf("GET %s: status %d, want %d", path, resp.StatusCode, want)
		}
	}
}

// This test is not parallel, because it examines all goroutines of the process.
func TestIdleWorkersHoldNoMemory(t *testing.T) {
	const workers = 3
	ctx := t.Context()
	node, err := concord.Open(ctx, t.TempDir())
	must(t, err)
	t.Cleanup(func() { must(t, node.Close()) })
	q := coord.NewQueue(node, "q", coord.RetryDelay(time.Hour, time.Hour))
	for range 70 { // the list of these delayed jobs needs a reservation
		_, err := q.Add(ctx, []byte("x"))
		must(t, err)
		j, err := q.Next(ctx)
		must(t, err)
		must(t, j.Fail(ctx, "no"))
	}
	coord.CloseIdleLeases(ctx, node)
	lease, err := node.Grant(ctx, kv.Grant{TTL: time.Hour})
	must(t, err)
	s, _ := serveWithResults(t, node, node, 8<<20)
	for range workers {
		conn, err := net.Dial("tcp", s.Addrs()[0].String())
		must(t, err)
		defer conn.Close()
		_, err = fmt.Fprintf(conn, "POST /v1/queue-claims/q?wait=5m&lease=%v HTTP/1.1\r\nHost: localhost\r\n\r\n", lease.ID)
		must(t, err)
	}
	poll.Until(t, "the workers wait without a reservation", func() bool {
		var stacks strings.Builder
		must(t, pprof.Lookup("goroutine").WriteTo(&stacks, 2))
		waiting := strings.Count(stacks.String(), "(*idleWorkers).waitForJob(") >= workers && strings.Contains(stacks.String(), "waitChange(")
		return waiting && s.limits.Results.Used() == 0
	})
}
