package client_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest"
	"github.com/concord-kv/concord/server"
	"github.com/concord-kv/concord/test/harness/need"
	"github.com/concord-kv/concord/test/harness/virtual"
)

// streamStore counts the transactions that arrive on a stream of the service KVStream. A
// transaction on the key "block" waits until its context ends or release is closed.
type streamStore struct {
	kv.Store
	streamed atomic.Int64
	blocked  chan bool // receives whether the blocked transaction has arrived on a stream
	canceled chan struct{}
	release  chan struct{}
}

func newStreamStore(s kv.Store) *streamStore {
	return &streamStore{Store: s, blocked: make(chan bool, 1), canceled: make(chan struct{}, 1), release: make(chan struct{})}
}

func (s *streamStore) Txn(ctx context.Context, t kv.Txn) (kv.TxnResult, error) {
	method, _ := grpc.Method(ctx)
	streamed := strings.HasPrefix(method, "/concord.KVStream/")
	if streamed {
		s.streamed.Add(1)
	}
	if len(t.Success) > 0 && string(t.Success[0].Key) == "block" {
		s.blocked <- streamed
		select {
		case <-ctx.Done():
			s.canceled <- struct{}{}
			return kv.TxnResult{}, ctx.Err()
		case <-s.release:
		}
	}
	return s.Store.Txn(ctx, t)
}

// putUntilStreamed writes the key "a" until a put has used a stream.
func putUntilStreamed(t *testing.T, c *client.Client, s *streamStore) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for before := s.streamed.Load(); s.streamed.Load() == before; {
		if _, err := c.Put(ctx, "a", "x"); err != nil {
			t.Fatalf("put before the first stream was used: %v", err)
		}
	}
}

// blockOnStream starts a put of the key "block" on a stream. The result of the put arrives on done.
func blockOnStream(t *testing.T, c *client.Client, s *streamStore) (cancel func(), done <-chan error) {
	t.Helper()
	for {
		putUntilStreamed(t, c, s)
		ctx, cancel := context.WithCancel(t.Context())
		result := make(chan error, 1)
		go func() {
			_, err := c.Put(ctx, "block", "x")
			result <- err
		}()
		if <-s.blocked {
			return cancel, result
		}
		cancel() // the client had just closed its streams
		<-result
		<-s.canceled
	}
}

func TestStreamsReturnTheResultOfEachCall(t *testing.T) {
	t.Parallel()
	s := newStreamStore(kvtest.NewModel(kv.Limits{}))
	addr, _ := serve(t, s, server.Config{})
	c := open(t, client.Config{Endpoints: []string{addr}, Timeout: time.Minute})
	var callers sync.WaitGroup
	for i := range 100 {
		callers.Go(func() {
			key := fmt.Sprint("key", i)
			for round := 0; round < 10 || s.streamed.Load() < 500; round++ {
				value := fmt.Sprint(i, "/", round)
				if i == 0 {
					value += strings.Repeat("x", 1<<20)
				}
				_, err := c.Put(t.Context(), key, value)
				got, getErr := c.Get(t.Context(), key, kv.Strong)
				if err != nil || getErr != nil || string(got.Value) != value {
					t.Errorf("%s is %.20q (errors %v, %v), want %.20q", key, got.Value, err, getErr, value)
					return
				}
				if round%5 == 0 {
					_, err = c.Put(t.Context(), key, "x", kv.WithLease(77))
					wantErr(t, "put with an unknown lease", err, kv.ErrLeaseNotFound)
				}
			}
		})
	}
	callers.Wait()
}

func TestStoreWithCombinedCalls(t *testing.T) {
	t.Parallel()
	models := map[kv.Store]*kvtest.Model{}
	kvtest.Run(t, func(t *testing.T) kv.Store {
		m := kvtest.NewModel(kv.Limits{})
		addr, _ := serve(t, m, server.Config{})
		c := open(t, client.Config{Endpoints: []string{addr}})
		if !client.StartCombining(c) {
			t.Fatal("the server does not accept combined calls")
		}
		models[c] = m
		return c
	}, kvtest.Options{Seeds: 2, Advance: func(s kv.Store, d time.Duration) { models[s].Advance(d) }})
}

func TestLargeRequestsUseSingleCalls(t *testing.T) {
	t.Parallel()
	s := newStreamStore(kvtest.NewModel(kv.Limits{}))
	addr, _ := serve(t, s, server.Config{})
	c := open(t, client.Config{Endpoints: []string{addr}, Timeout: time.Minute})
	putUntilStreamed(t, c, s)
	before := s.streamed.Load()
	if _, err := c.Put(t.Context(), "a", strings.Repeat("x", 8<<10)); err != nil || s.streamed.Load() != before {
		t.Errorf("%d large puts were combined, error %v; want none", s.streamed.Load()-before, err)
	}
}

// By default, nginx ends a request whose body exceeds 1 MiB, and a stream is one request.
func TestStreamsStayBelowTheBodyLimitOfAProxy(t *testing.T) {
	t.Parallel()
	s := newStreamStore(kvtest.NewModel(kv.Limits{}))
	addr, _ := serve(t, s, server.Config{})
	protocols := new(http.Protocols)
	protocols.SetUnencryptedHTTP2(true)
	transport := &http.Transport{Protocols: protocols}
	t.Cleanup(transport.CloseIdleConnections)
	forward := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: addr})
	forward.Transport = transport
	proxy := httptest.NewUnstartedServer(http.MaxBytesHandler(forward, 1<<20))
	proxy.Config.Protocols = protocols
	proxy.Start()
	t.Cleanup(proxy.Close)

	c := open(t, client.Config{Endpoints: []string{proxy.Listener.Addr().String()}, Timeout: time.Minute, NoRequestIDs: true})
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for value := strings.Repeat("x", 8000); s.streamed.Load() < 300; {
		if _, err := c.Put(ctx, "a", value); err != nil {
			t.Fatalf("put after %d combined puts: %v", s.streamed.Load(), err)
		}
	}
}

// A combined write whose connection is lost may have been executed, so only its request ID allows a
// retry.
func TestLostCombinedWrite(t *testing.T) {
	t.Parallel()
	s := newStreamStore(kvtest.NewModel(kv.Limits{}))
	first, stop := serve(t, s, server.Config{Drain: time.Millisecond})
	second, _ := serve(t, s, server.Config{})
	c := open(t, client.Config{Endpoints: []string{first, second}, Timeout: time.Minute, NoRequestIDs: true})
	cancel, done := blockOnStream(t, c, s)
	defer cancel()
	stop()
	wantErr(t, "the put in progress", <-done, kv.ErrUnavailable)
	putUntilStreamed(t, c, s)
}

func TestCancelCallOnStream(t *testing.T) {
	t.Parallel()
	s := newStreamStore(kvtest.NewModel(kv.Limits{}))
	addr, _ := serve(t, s, server.Config{})
	c := open(t, client.Config{Endpoints: []string{addr}, Timeout: time.Minute})
	cancel, done := blockOnStream(t, c, s)
	if _, err := c.Put(t.Context(), "a", "y"); err != nil {
		t.Errorf("put while another put waits: %v", err)
	}
	cancel()
	if err := <-done; !errors.Is(err, context.Canceled) {
		t.Errorf("the canceled put returned %v, want %v", err, context.Canceled)
	}
	<-s.canceled
	putUntilStreamed(t, c, s)
}

// The client's timeout also ends a combined call that the server does not answer.
func TestTimeoutOnStream(t *testing.T) { virtual.Run(t, testTimeoutOnStream) }

func testTimeoutOnStream(t *testing.T) {
	s := newStreamStore(kvtest.NewModel(kv.Limits{}))
	s.canceled = make(chan struct{}) // delays the result
	addr, _ := serve(t, s, server.Config{})
	c := open(t, client.Config{Endpoints: []string{addr}, Timeout: 200 * time.Millisecond, NoRequestIDs: true})
	if !client.StartCombining(c) {
		t.Fatal("the server does not accept combined calls")
	}
	_, err := c.Put(t.Context(), "block", "x")
	wantErr(t, "put without a result", err, kv.ErrTimeout)
	if !<-s.blocked {
		t.Error("the put was not combined")
	}
	<-s.canceled
}

func TestLateResultsReachNoOtherCall(t *testing.T) {
	t.Parallel()
	s := newStreamStore(kvtest.NewModel(kv.Limits{}))
	addr, _ := serve(t, s, server.Config{})
	c := open(t, client.Config{Endpoints: []string{addr}, Timeout: time.Minute})
	putUntilStreamed(t, c, s)
	var callers sync.WaitGroup
	for i := range 20 {
		callers.Go(func() {
			key := fmt.Sprint("key", i)
			_, err := c.Put(t.Context(), key, key)
			for round := range time.Duration(50) {
				ctx, cancel := context.WithTimeout(t.Context(), round*10*time.Microsecond)
				_, _ = c.Get(ctx, "a", kv.Strong)
				cancel()
				if got, getErr := c.Get(t.Context(), key, kv.Strong); string(got.Value) != key {
					t.Errorf("%s is %q (errors %v, %v), want its name", key, got.Value, err, getErr)
				}
			}
		})
	}
	callers.Wait()
}

// Without request IDs, the client can continue on another member only if it knows that a write was
// not executed.
func TestStopServerWithStreams(t *testing.T) {
	t.Parallel()
	s := newStreamStore(kvtest.NewModel(kv.Limits{}))
	first, stop := serve(t, s, server.Config{Drain: time.Hour})
	second, _ := serve(t, s, server.Config{})
	idle := open(t, client.Config{Endpoints: []string{first, second}, Timeout: time.Minute, NoRequestIDs: true})
	busy := open(t, client.Config{Endpoints: []string{first}, Timeout: time.Minute, NoRequestIDs: true})
	cancel, done := blockOnStream(t, busy, s)
	defer cancel()
	putUntilStreamed(t, idle, s)
	ended := make(chan struct{})
	watcher := open(t, client.Config{Endpoints: []string{first}, Timeout: 100 * time.Millisecond})
	go func() {
		defer close(ended)
		stop()
	}()
	for err := error(nil); !errors.Is(err, kv.ErrUnavailable) && kv.CodeOf(err) != kv.Unavailable; {
		_, err = watcher.Get(t.Context(), "a", kv.Strong)
	}
	close(s.release)
	if err := <-done; err != nil {
		t.Errorf("the put in progress during the stop returned %v, want no error", err)
	}
	<-ended
	putUntilStreamed(t, idle, s)
}

func TestCallsWithoutStreams(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		cfg     server.Config
		headers []string
	}{
		"server without the service": {cfg: server.Config{Streams: 100}},
		"call with headers":          {headers: []string{"x-trace", "1"}},
	} {
		s := newStreamStore(kvtest.NewModel(kv.Limits{}))
		addr, _ := serve(t, s, test.cfg)
		c := open(t, client.Config{Endpoints: []string{addr}, Timeout: time.Minute})
		ctx := t.Context()
		if test.headers != nil {
			ctx = metadata.AppendToOutgoingContext(ctx, test.headers...)
		}
		for range 300 {
			if _, err := c.Put(ctx, "a", "x"); err != nil {
				t.Fatalf("%s: %v", name, err)
			}
		}
		if n := s.streamed.Load(); n != 0 {
			t.Errorf("%s: %d puts used a stream, want 0", name, n)
		}
	}
}

// Each request on an open stream needs a valid token and the permission.
func TestStreamsCheckEachCaller(t *testing.T) {
	need.Long(t)
	t.Parallel()
	node, _ := withUsers(t, server.AuthConfig{})
	s := newStreamStore(node)
	addr, _ := serveCluster(t, s, node, server.Config{})
	c := open(t, client.Config{Endpoints: []string{addr}, Timeout: time.Minute, User: "alice", Password: "pass"})
	putUntilStreamed(t, c, s)
	_, err := c.Put(t.Context(), "other", "x")
	wantErr(t, "put of a key without permission", err, kv.ErrPermissionDenied)

	putUntilStreamed(t, c, s)
	must(t)(node.RevokeRole(t.Context(), "alice", "app"))
	_, err = c.Put(t.Context(), "a", "x")
	wantErr(t, "put after the role was revoked", err, kv.ErrPermissionDenied)

	must(t)(node.GrantRole(t.Context(), "alice", "app"))
	putUntilStreamed(t, c, s)
	must(t)(node.SetPassword(t.Context(), "alice", "new"))
	_, err = c.Put(t.Context(), "a", "x")
	wantErr(t, "put after the password was changed", err, kv.ErrAuthFailed)
}

func TestRateLimitOnStreams(t *testing.T) {
	t.Parallel()
	const burst = 2000
	s := newStreamStore(kvtest.NewModel(kv.Limits{}))
	addr, _ := serve(t, s, server.Config{Clients: server.ClientLimits{Rate: 0.001, Burst: burst, Streams: 1}})
	c := open(t, client.Config{Endpoints: []string{addr}, Timeout: time.Minute})
	for i := range burst {
		if _, err := c.Put(t.Context(), "a", "x"); err != nil {
			t.Fatalf("put %d of %d: %v", i+1, burst, err)
		}
	}
	_, err := c.Put(t.Context(), "a", "x")
	wantErr(t, "put after the burst", err, kv.ErrRateLimited)
	if s.streamed.Load() == 0 {
		t.Error("no put used a stream")
	}
}
