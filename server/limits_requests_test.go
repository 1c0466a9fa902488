package server

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/concord-kv/concord/internal/server/grpcwire/http2test"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest"
	"github.com/concord-kv/concord/test/harness/poll"
)

// blockingStore executes transactions on the key "large" only after next was received.
type blockingStore struct {
	kv.Store
	started chan struct{}
	next    chan struct{}
	// ended is closed at the end of the test, so that a failed test does not block the shutdown of
	// the server.
	ended <-chan struct{}
}

func (s blockingStore) Txn(ctx context.Context, t kv.Txn) (kv.TxnResult, error) {
	if string(t.Success[0].Key) == "large" {
		select {
		case s.started <- struct{}{}:
		case <-s.ended:
		}
		select {
		case <-s.next:
		case <-s.ended:
		}
	}
	return s.Store.Txn(ctx, t)
}

// startBlocking starts a server whose large requests can use 2 MiB of memory. stall is the field
// stallGrace of this memory.
func startBlocking(t *testing.T, stall time.Duration) (s *Server, store blockingStore, put func(ctx context.Context, key string, size int) error) {
	t.Helper()
	store = blockingStore{kvtest.NewModel(kv.Limits{}), make(chan struct{}), make(chan struct{}), t.Context().Done()}
	// The first part of each waiting request counts for ArrivingBytes. Five such parts can be more
	// than 2 MiB.
	clients := ClientLimits{InFlightBytes: 2 << 20, ArrivingBytes: 16 << 20}
	s, err := New(store, leaderCluster{}, Config{Addrs: []string{"127.0.0.1:0"}, Clients: clients})
	must(t, err)
	s.limits.Requests.StallGrace = stall
	ctx, stop := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- s.Run(ctx) }()
	conn, err := grpc.NewClient(s.Addrs()[0].String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	must(t, err)
	t.Cleanup(func() {
		_ = conn.Close()
		stop()
		must(t, <-done)
	})
	return s, store, func(ctx context.Context, key string, size int) error {
		_, err := pb.NewKVClient(conn).Put(ctx, &pb.PutRequest{Key: []byte(key), Value: make([]byte, size)})
		return err
	}
}

// TestLargeRequestsWait checks that large requests wait for memory before the server receives them,
// and that small requests on the same connection do not wait.
func TestLargeRequestsWait(t *testing.T) {
	t.Parallel()
	s, store, put := startBlocking(t, time.Minute)
	results := make(chan error, 5)
	for range 4 {
		go func() { results <- put(t.Context(), "large", 1<<20) }()
	}
	go func() { // more than the memory for large requests
		body := strings.NewReader(`{"key":"bGFyZ2U=","value":"` + strings.Repeat("A", 4<<20) + `"}`)
		resp, err := http.Post("http://"+s.Addrs()[0].String()+"/v3/kv/put", "application/json", body)
		if err == nil {
			_ = resp.Body.Close()
			if resp.StatusCode != http.StatusOK {
				err = fmt.Errorf("status %s", resp.Status)
			}
		}
		results <- err
	}()
	for left := int64(4); left >= 0; left-- {
		<-store.started
		poll.Until(t, "wait for memory", func() bool {
			if len(results) > 0 {
				t.Fatalf("a large request ended before the store executed it: %v", <-results)
			}
			return s.limits.Requests.Waiting() == left
		})
		must(t, put(t.Context(), "small", 100<<10))
		store.next <- struct{}{}
		must(t, <-results)
	}
	poll.Until(t, "release the memory", func() bool { return s.limits.Requests.Used() == 0 })
}

// TestCanceledLargeRequest checks that a request that is canceled while it waits for memory, or
// while the server executes it, releases its memory.
func TestCanceledLargeRequest(t *testing.T) {
	t.Parallel()
	s, store, put := startBlocking(t, time.Minute)
	ctx, cancel := context.WithCancel(t.Context())
	results := make(chan error, 2)
	for range 2 {
		go func() { results <- put(ctx, "large", 1<<20) }()
	}
	<-store.started
	poll.Until(t, "wait for memory", func() bool { return s.limits.Requests.Waiting() == 1 })
	cancel()
	for range 2 {
		if err := <-results; err == nil {
			t.Error("a canceled put succeeded")
		}
	}
	poll.Until(t, "the wait to end", func() bool { return s.limits.Requests.Waiting() == 0 })
	if s.limits.Requests.Used() == 0 {
		t.Error("the memory is released, although the store still has the request")
	}
	store.next <- struct{}{}
	poll.Until(t, "release the memory", func() bool { return s.limits.Requests.Used() == 0 })
}

// TestStalledLargeRequest checks that a client that starts a large request and sends no more data
// does not prevent the large requests of other clients, also if the member has no memory limit.
func TestStalledLargeRequest(t *testing.T) {
	t.Parallel()
	s, _, put := startBlocking(t, time.Millisecond)
	conn, err := net.Dial("tcp", s.Addrs()[0].String())
	must(t, err)
	defer func() { _ = conn.Close() }()
	client := http2test.NewClient(t, conn)
	must(t, client.OpenStream(1))
	must(t, client.WriteData(1, false, http2test.LengthPrefix(1<<20)))
	poll.Until(t, "reserve memory for the request", func() bool { return s.limits.Requests.Used() > 0 })
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	must(t, put(ctx, "other", 1<<20))
}

// A large request for which memory is reserved must not also count as an incomplete message.
func TestLargeBodyCountsOnce(t *testing.T) {
	t.Parallel()
	s, _ := startLimited(t, 1<<20)
	for _, c := range []struct{ method, path, body string }{
		{http.MethodPut, "/v1/keys/a", strings.Repeat("A", 1<<20)},
		{http.MethodPost, "/v3/kv/put", `{"key":"YQ==","value":"` + strings.Repeat("A", 1<<20) + `"}`},
	} {
		r, err := http.NewRequestWithContext(t.Context(), c.method, "http://"+s.Addrs()[0].String()+c.path, strings.NewReader(c.body))
		must(t, err)
		r.Close = true
		resp, err := http.DefaultClient.Do(r)
		must(t, err)
		text, _ := io.ReadAll(resp.Body)
		_ = resp.Body.Close()
		if resp.StatusCode >= http.StatusMultipleChoices {
			t.Errorf("%s: %s %s", c.path, resp.Status, text)
		}
	}
}
