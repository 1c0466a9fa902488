package server

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"golang.org/x/net/http2"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest"
)

// blockingStore executes transactions on the key "large" only after next was received.
type blockingStore struct {
	kv.Store
	started chan struct{}
	next    chan struct{}
	// ended is closed at the end of the test, so that a failed test does not block the shutdown of the server.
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

// startBlocking starts a server whose large requests can use 2 MiB of memory. stall is the field stallGrace of this
// memory.
func startBlocking(t *testing.T, stall time.Duration) (s *Server, store blockingStore, put func(ctx context.Context, key string, size int) error) {
	t.Helper()
	store = blockingStore{kvtest.NewModel(kv.Limits{}), make(chan struct{}), make(chan struct{}), t.Context().Done()}
	// The first part of each waiting request counts for ArrivingBytes. Five such parts can be more than 2 MiB.
	clients := ClientLimits{InFlightBytes: 2 << 20, ArrivingBytes: 16 << 20}
	s, err := New(store, leaderCluster{}, Config{Addrs: []string{"127.0.0.1:0"}, Clients: clients})
	must(t, err)
	s.limits.requests.stallGrace = stall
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

// TestLargeRequestsWait checks that large requests wait for memory before the server receives them, and that small
// requests on the same connection do not wait.
func TestLargeRequestsWait(t *testing.T) {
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
		waitUntil(t, "wait for memory", func() bool {
			if len(results) > 0 {
				t.Fatalf("a large request ended before the store executed it: %v", <-results)
			}
			return s.limits.requests.waiting.Load() == left
		})
		must(t, put(t.Context(), "small", 100<<10))
		store.next <- struct{}{}
		must(t, <-results)
	}
	waitUntil(t, "release the memory", func() bool { return s.limits.requests.used.Load() == 0 })
}

// TestCanceledLargeRequest checks that a request that is canceled while it waits for memory, or while the server
// executes it, releases its memory.
func TestCanceledLargeRequest(t *testing.T) {
	s, store, put := startBlocking(t, time.Minute)
	ctx, cancel := context.WithCancel(t.Context())
	results := make(chan error, 2)
	for range 2 {
		go func() { results <- put(ctx, "large", 1<<20) }()
	}
	<-store.started
	waitUntil(t, "wait for memory", func() bool { return s.limits.requests.waiting.Load() == 1 })
	cancel()
	for range 2 {
		if err := <-results; err == nil {
			t.Error("a canceled put succeeded")
		}
	}
	waitUntil(t, "release the memory", func() bool {
		return s.limits.requests.used.Load() == 0 && s.limits.requests.waiting.Load() == 0
	})
	store.next <- struct{}{}
}

// TestStalledLargeRequest checks that a client that starts a large request and sends no more data does not prevent the
// large requests of other clients, also if the member has no memory limit.
func TestStalledLargeRequest(t *testing.T) {
	s, _, put := startBlocking(t, time.Millisecond)
	conn, err := net.Dial("tcp", s.Addrs()[0].String())
	must(t, err)
	defer func() { _ = conn.Close() }()
	client := newHTTP2Client(t, conn)
	must(t, client.openStream(1))
	must(t, client.WriteData(1, false, lengthPrefix(1<<20)))
	waitUntil(t, "reserve memory for the request", func() bool { return s.limits.requests.used.Load() > 0 })
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	must(t, put(ctx, "other", 1<<20))
}

// TestActiveLargeRequest checks that a client with a slow connection is not stalled while it sends data.
func TestActiveLargeRequest(t *testing.T) {
	p := newMemoryPool(1 << 20)
	p.stallGrace = stallGrace
	c := new(conn)
	now := p.tryReserve(c, 1<<20).since
	p.waiting.Store(1)
	for i := range 4 {
		now = now.Add(stallGrace)
		c.largeBytes.Add(1)
		if slow := p.slowConns(now); len(slow) > 0 {
			t.Fatalf("step %d: the server closes a connection that sends data", i)
		}
	}
	if slow := p.slowConns(now.Add(stallGrace + 1)); len(slow) != 1 {
		t.Errorf("the server closes %d connections that send no data, want 1", len(slow))
	}
}

// TestSplitWindowFrames checks that all frames arrive complete if gRPC splits them at any position, also the delayed
// WINDOW_UPDATE frame of the second message.
func TestSplitWindowFrames(t *testing.T) {
	var sent bytes.Buffer
	f := http2.NewFramer(&sent, nil)
	must(t, f.WritePing(false, [8]byte{}))
	must(t, f.WriteWindowUpdate(1, 1<<20))
	must(t, f.WritePing(false, [8]byte{}))
	must(t, f.WriteWindowUpdate(3, 1<<20))
	must(t, f.WriteRSTStream(1, http2.ErrCodeNo))
	must(t, f.WritePing(false, [8]byte{}))
	for split := range sent.Len() {
		var waiters sync.WaitGroup
		var got bytes.Buffer
		in := newIncompleteConn(newIncompleteLimit(1<<40, nil), nil)
		in.requests, in.waiters, in.send = newMemoryPool(2<<20), &waiters, got.Write
		for id := uint32(1); id < 5; id += 2 {
			in.calls[id] = new(pendingCall)
			in.announceMessage(in.calls[id], 1<<20)
		}
		for _, part := range [][]byte{sent.Bytes()[:split], sent.Bytes()[split:]} {
			if n, err := in.write(part); n != len(part) || err != nil {
				t.Fatalf("write of %d bytes = %d, %v", len(part), n, err)
			}
		}
		waiters.Wait()
		in.close()
		count := map[string]int{}
		for r := http2.NewFramer(nil, &got); ; {
			frame, err := r.ReadFrame()
			if errors.Is(err, io.EOF) {
				break
			}
			must(t, err)
			count[fmt.Sprint(frame.Header().Type, frame.Header().StreamID)]++
		}
		if want := map[string]int{"PING 0": 3, "WINDOW_UPDATE 1": 1, "WINDOW_UPDATE 3": 1, "RST_STREAM 1": 1}; !maps.Equal(count, want) {
			t.Errorf("split at byte %d: the client received %v, want %v", split, count, want)
		}
		if used := in.requests.used.Load(); used != 0 {
			t.Errorf("split at byte %d: %d bytes are still reserved", split, used)
		}
	}
}

// A large request for which memory is reserved must not also count as an incomplete message.
func TestLargeBodyCountsOnce(t *testing.T) {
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
