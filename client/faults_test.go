package client_test

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"iter"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest"
	"github.com/concord-kv/concord/server"
	"github.com/concord-kv/concord/test/harness/certstest"
	"github.com/concord-kv/concord/test/harness/virtual"
)

// proxy forwards connections to a server. It can close them or discard their data.
type proxy struct {
	net.Listener
	frozen atomic.Bool
	wg     sync.WaitGroup

	mu     sync.Mutex
	target string
	conns  map[net.Conn]struct{}
	down   bool
}

func newProxy(t testing.TB, target string) *proxy {
	l := virtual.Listen(t)
	p := &proxy{Listener: l, target: target, conns: map[net.Conn]struct{}{}}
	p.wg.Go(func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			p.wg.Go(func() { p.pass(c) })
		}
	})
	t.Cleanup(func() {
		_ = l.Close()
		p.setDown(true)
		p.wg.Wait()
	})
	return p
}

func (p *proxy) addr() string { return p.Listener.Addr().String() }

func (p *proxy) pass(c net.Conn) {
	defer c.Close()
	p.mu.Lock()
	target := p.target
	p.mu.Unlock()
	s, err := virtual.Dial(context.Background(), target)
	if err != nil {
		return
	}
	defer s.Close()
	p.mu.Lock()
	if p.down {
		p.mu.Unlock()
		return
	}
	p.conns[c], p.conns[s] = struct{}{}, struct{}{}
	p.mu.Unlock()
	defer func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		delete(p.conns, c)
		delete(p.conns, s)
	}()
	var both sync.WaitGroup
	for _, dir := range [][2]net.Conn{{c, s}, {s, c}} {
		both.Go(func() {
			defer dir[0].Close()
			defer dir[1].Close()
			_, _ = io.Copy(gate{dir[1], p}, dir[0])
		})
	}
	both.Wait()
}

// gate discards written data while its proxy is frozen.
type gate struct {
	io.Writer
	p *proxy
}

func (g gate) Write(b []byte) (int, error) {
	if g.p.frozen.Load() {
		return len(b), nil
	}
	return g.Writer.Write(b)
}

// cut closes all connections. New ones are accepted.
func (p *proxy) cut() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for c := range p.conns {
		_ = c.Close()
	}
}

// setDown also closes new connections, until it is called with false.
func (p *proxy) setDown(down bool) {
	p.mu.Lock()
	p.down = down
	p.mu.Unlock()
	if down {
		p.cut()
	}
}

// setTarget changes the server for new connections.
func (p *proxy) setTarget(addr string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.target = addr
}

// Three servers stop one after another. The client must continue with the remaining ones.
func TestFailover(t *testing.T) { virtual.Run(t, testFailover) }

func testFailover(t *testing.T) {
	m := kvtest.NewModel(kv.Limits{})
	var addrs []string
	var stops []func()
	for range 3 {
		addr, stop := serve(t, m, server.Config{})
		addrs, stops = append(addrs, addr), append(stops, stop)
	}
	c := open(t, client.Config{Endpoints: addrs})
	ctx := t.Context()
	for i := range 3 {
		for n := range 5 {
			key := fmt.Sprint("k", i, n)
			if _, err := kv.Put(ctx, c, key, "v"); err != nil {
				t.Fatalf("put with %d stopped servers: %v", i, err)
			}
			if _, err := kv.Get(ctx, c, key, kv.Strong); err != nil {
				t.Fatalf("get with %d stopped servers: %v", i, err)
			}
		}
		if i < 2 {
			stops[i]()
		}
	}
	stops[2]()
	c = open(t, client.Config{Endpoints: addrs, Timeout: shortTimeout})
	_, err := kv.Put(ctx, c, "a", "b")
	if kv.CodeOf(err) != kv.Unavailable || errors.Is(err, kv.ErrUnavailable) {
		t.Errorf("without a server the put cannot have been executed, but the error is: %v", err)
	}
}

// A server receives requests but does not respond. The client must detect this and use the other
// server.
func TestFrozenServer(t *testing.T) { virtual.Run(t, testFrozenServer) }

func testFrozenServer(t *testing.T) {
	m := kvtest.NewModel(kv.Limits{})
	a, _ := serve(t, m, server.Config{})
	b, _ := serve(t, m, server.Config{})
	took := failoverTime(t, a, b)
	// gRPC's keep-alive alone would close the connection after 13 s.
	if took > 5*time.Second {
		t.Errorf("the client used the other server only after %v, want less than 5s", took)
	}
}

// failoverTime writes to server a, discards its data, and returns the time of the next
// write, which only server b can answer.
func failoverTime(t *testing.T, a, b string) time.Duration {
	p := newProxy(t, a)
	c := open(t, client.Config{Endpoints: []string{p.addr(), b}, Stall: 50 * time.Millisecond, Timeout: time.Minute})
	before, err := kv.Put(t.Context(), c, "a", "1")
	if err != nil {
		t.Fatal(err)
	}
	p.frozen.Store(true)
	start := time.Now()
	if _, err := kv.Put(t.Context(), c, "a", "2"); err != nil {
		t.Fatalf("put: %v", err)
	}
	took := time.Since(start)
	got, err := kv.Get(t.Context(), c, "a", kv.Strong)
	if err != nil || string(got.Value) != "2" || got.ModRevision != before.Revision+1 {
		t.Errorf("after the second put: got %+v, %v; want the value 2 at the next revision", got, err)
	}
	return took
}

// A server accepts connections but does not respond. A call of the HTTP API must use the other
// server, although its time limit is the same.
func TestCallHTTPWithSilentServer(t *testing.T) { virtual.Run(t, testCallHTTPWithSilentServer) }

func testCallHTTPWithSilentServer(t *testing.T) {
	addr, _ := serve(t, kvtest.NewModel(kv.Limits{}), server.Config{LogLevel: new(slog.LevelVar)})
	silent := newProxy(t, addr)
	silent.frozen.Store(true)
	c := open(t, client.Config{Endpoints: []string{silent.addr(), addr}, Stall: 100 * time.Millisecond, Timeout: 30 * time.Second})
	var level struct{ Level string }
	if err := c.CallHTTP(t.Context(), http.MethodGet, "/v1/log-level", nil, &level); err != nil || level.Level != "info" {
		t.Errorf("log level %q, %v; want info", level.Level, err)
	}
}

// A server gets a new certificate of another authority. A client with LoadTLS must continue.
func TestRenewedCertificates(t *testing.T) {
	t.Parallel()
	m := kvtest.NewModel(kv.Limits{})
	var current atomic.Pointer[tls.Config]
	start := func() (addr string, stop func()) {
		cert, pool := certstest.New(t, "renewed")
		current.Store(&tls.Config{RootCAs: pool, Certificates: []tls.Certificate{cert}})
		return serve(t, m, server.Config{LogLevel: new(slog.LevelVar), TLS: &tls.Config{
			Certificates: []tls.Certificate{cert}, ClientCAs: pool, ClientAuth: tls.RequireAndVerifyClientCert,
		}})
	}
	addr, stop := start()
	p := newProxy(t, addr)
	c := open(t, client.Config{Endpoints: []string{p.addr()}, LoadTLS: current.Load, Timeout: time.Minute})
	for _, value := range []string{"first certificate", "second certificate"} {
		if _, err := kv.Put(t.Context(), c, "a", value); err != nil {
			t.Errorf("put with the %s: %v", value, err)
		}
		if err := c.CallHTTP(t.Context(), http.MethodGet, "/v1/log-level", nil, nil); err != nil {
			t.Errorf("log level with the %s: %v", value, err)
		}
		stop()
		addr, stop = start()
		p.setTarget(addr)
	}
}

// losing executes transactions and loses their results.
type losing struct {
	kv.Store
	lose atomic.Int32
	cut  func()
}

func (l *losing) Txn(ctx context.Context, t kv.Txn) (kv.TxnResult, error) {
	res, err := l.Store.Txn(ctx, t)
	if err == nil && l.lose.Add(-1) >= 0 {
		if l.cut == nil {
			return kv.TxnResult{}, kv.ErrLeaderChanged
		}
		l.cut()
		<-ctx.Done()
		return kv.TxnResult{}, ctx.Err()
	}
	return res, err
}

// The responses of successful writes are lost. With request IDs, the retry must not
// execute the write again. Without them, the client must report an unknown outcome.
func TestRetryOnce(t *testing.T) {
	t.Parallel()
	for _, how := range []string{"leader changed", "connection lost"} {
		t.Run(how, func(t *testing.T) {
			m := kvtest.NewModel(kv.Limits{})
			l := &losing{Store: m}
			addr, _ := serve(t, l, server.Config{})
			p := newProxy(t, addr)
			if how == "connection lost" {
				l.cut = p.cut
			}
			ctx := t.Context()
			c := open(t, client.Config{Endpoints: []string{p.addr()}})
			l.lose.Store(3)
			if _, err := kv.Put(ctx, c, "a", "1"); err != nil {
				t.Fatal(err)
			}
			got, err := kv.Get(ctx, c, "a", kv.Strong)
			if err != nil || got.Version != 1 {
				t.Errorf("the key was put %d times, want 1 (error %v)", got.Version, err)
			}
			plain := open(t, client.Config{Endpoints: []string{p.addr()}, NoRequestIDs: true})
			l.lose.Store(1)
			if _, err := kv.Put(ctx, plain, "b", "1"); !errors.Is(err, kv.ErrUnavailable) || !strings.Contains(err.Error(), "may not have") {
				t.Errorf("write without a request ID: %v, want an unknown outcome", err)
			}
			got, err = kv.Get(ctx, plain, "b", kv.Strong)
			if err != nil || got.Version != 1 {
				t.Errorf("without a request ID, the key was put %d times, want 1 (error %v)", got.Version, err)
			}
		})
	}
}

// Connections and servers of a watch fail while writes continue. The watch must yield
// each change once and in order.
func TestWatchResumes(t *testing.T) { virtual.Run(t, testWatchResumes) }

func testWatchResumes(t *testing.T) {
	const writes = 400
	m := kvtest.NewModel(kv.Limits{})
	a, _ := serve(t, m, server.Config{})
	b, _ := serve(t, m, server.Config{})
	pa, pb := newProxy(t, a), newProxy(t, b)
	c := open(t, client.Config{Endpoints: []string{pa.addr(), pb.addr()}})
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	next, stop := iter.Pull2(c.Watch(ctx, kv.WatchRequest{Key: []byte("k"), PrevKV: true}))
	defer stop()
	first, err, _ := next()
	if err != nil || len(first.Events) != 0 {
		t.Fatalf("first batch: got %v, %v; want no events", first, err)
	}
	// Connections fail between writes. The test reads the watch after each five writes.
	last := first.Revision
	version := int64(0)
	for i := range writes {
		res, err := kv.Put(ctx, m, "k", fmt.Sprint(i))
		if err != nil {
			t.Fatal(err)
		}
		switch i % 20 {
		case 3:
			pa.cut()
			pb.cut()
		case 7:
			pa.setDown(true)
		case 11:
			pa.setDown(false)
			pb.setDown(true)
		case 15:
			pb.setDown(false)
		}
		if i%5 != 4 {
			continue
		}
		for last < res.Revision {
			batch, err, ok := next()
			if err != nil || !ok {
				t.Fatalf("the watch ended with the error %v", err)
			}
			if len(batch.Events) == 0 {
				t.Fatalf("unexpected progress notification at revision %d", batch.Revision)
			}
			version++
			if batch.Revision <= last || batch.Events[0].KV.Version != version {
				t.Fatalf("got revision %d with version %d after revision %d with version %d", batch.Revision, batch.Events[0].KV.Version, last, version-1)
			}
			last = batch.Revision
		}
	}
	if version != writes {
		t.Errorf("the watch yielded %d changes, want %d", version, writes)
	}
}

// failing returns the same error for every write and watch.
type failing struct {
	kv.Store
	err atomic.Pointer[error]
}

func (a *failing) Txn(context.Context, kv.Txn) (kv.TxnResult, error) {
	return kv.TxnResult{}, *a.err.Load()
}

func (a *failing) Watch(context.Context, kv.WatchRequest) iter.Seq2[kv.WatchBatch, error] {
	return func(yield func(kv.WatchBatch, error) bool) { yield(kv.WatchBatch{}, *a.err.Load()) }
}

// Each error of a store must arrive at the client with the same identity, code and
// certainty of the outcome.
func TestErrors(t *testing.T) { virtual.Run(t, testErrors) }

func testErrors(t *testing.T) {
	a := &failing{Store: kvtest.NewModel(kv.Limits{})}
	addr, _ := serveCluster(t, a, singleMember{store: a.Store, id: 1}, server.Config{})
	for _, want := range []error{
		kv.ErrUnavailable, kv.ErrLeaderChanged, kv.ErrTimeout, kv.ErrNoLeader, kv.ErrClosed, kv.ErrOverloaded,
		kv.ErrNoSpace, kv.ErrCorrupt, kv.ErrDataMismatch, kv.ErrEmptyKey, kv.ErrKeyTooLarge, kv.ErrRequestTooLarge,
		kv.ErrTooManyOps, kv.ErrDuplicateKey, kv.ErrKeyNotFound, kv.ErrValueProvided, kv.ErrLeaseProvided,
		kv.ErrInvalidSort, kv.ErrInvalidTTL, kv.ErrTTLTooLarge, kv.ErrCompacted, kv.ErrFutureRevision,
		kv.ErrLeaseNotFound, kv.ErrLeaseExists, kv.ErrRequestTooOld, kv.ErrTooManyClients, kv.ErrTooManyUploads,
		kv.ErrMemberNotFound, kv.ErrMemberExists, kv.ErrNotLeader, kv.ErrNotLearner, kv.ErrLearnerNotReady,
		kv.ErrUnhealthyCluster, kv.ErrUnsupported,
	} {
		a.err.Store(&want)
		// The client retries some errors until its timeout.
		c := open(t, client.Config{Endpoints: []string{addr}, NoRequestIDs: true, Timeout: shortTimeout})
		// Errors have no header. A successful call lets the client detect that
		// the server is Concord.
		if _, err := c.Range(t.Context(), kv.Range{Key: []byte("a")}); err != nil {
			t.Fatal(err)
		}
		_, err := kv.Put(t.Context(), c, "a", "b")
		if !errors.Is(err, want) || kv.CodeOf(err) != kv.CodeOf(want) {
			t.Errorf("%v arrived as %v with the code %v", want, err, kv.CodeOf(err))
		}
		if got := errors.Is(err, kv.ErrUnavailable); got != errors.Is(want, kv.ErrUnavailable) {
			t.Errorf("%v arrived as %v; its outcome is unknown: %v", want, err, got)
		}
	}
	c := open(t, client.Config{Endpoints: []string{addr}, NoRequestIDs: true})
	wrapped := kv.Errorf(kv.InvalidArgument, "key of 9 bytes: %w", kv.ErrKeyTooLarge)
	for _, want := range []error{wrapped, &kv.CompactedError{Compacted: 7}} {
		a.err.Store(&want)
		if _, err := kv.Put(t.Context(), c, "a", "b"); err == nil || err.Error() != want.Error() {
			t.Errorf("%v arrived as %v", want, err)
		}
		for _, err := range c.Watch(t.Context(), kv.WatchRequest{Key: []byte("a")}) {
			if err == nil || err.Error() != want.Error() {
				t.Errorf("%v arrived as %v at the end of a watch", want, err)
			}
		}
	}
}

// Close must end watches and reject further calls.
func TestClose(t *testing.T) {
	t.Parallel()
	m := kvtest.NewModel(kv.Limits{})
	addr, _ := serve(t, m, server.Config{})
	c := open(t, client.Config{Endpoints: []string{addr}})
	opened, ended := make(chan struct{}), make(chan error, 1)
	go func() {
		var last error
		for _, err := range c.Watch(context.Background(), kv.WatchRequest{Key: []byte("a")}) {
			if err == nil {
				close(opened)
			}
			last = err
		}
		ended <- last
	}()
	<-opened
	if err := c.Close(); err != nil {
		t.Fatal(err)
	}
	if err := <-ended; !errors.Is(err, kv.ErrClosed) {
		t.Errorf("the watch ended with %v, want ErrClosed", err)
	}
	if _, err := kv.Put(t.Context(), c, "a", "b"); !errors.Is(err, kv.ErrClosed) {
		t.Errorf("put after Close: %v, want ErrClosed", err)
	}
}

func TestCluster(t *testing.T) {
	t.Parallel()
	m := kvtest.NewModel(kv.Limits{})
	addr, _ := serve(t, m, server.Config{})
	c := open(t, client.Config{Endpoints: []string{addr}})
	if _, err := kv.Put(t.Context(), m, "a", "b"); err != nil {
		t.Fatal(err)
	}
	st, err := c.Status(t.Context(), addr)
	if err != nil || st.Version != "1.2.3" || st.Hash != 42 || st.Keys != 7 || st.Role != kv.LeaderRole || st.Revision != 2 {
		t.Errorf("got the status %+v, %v", st, err)
	}
	if _, err := c.Status(t.Context(), "elsewhere:1"); kv.CodeOf(err) != kv.InvalidArgument {
		t.Errorf("status of an unknown endpoint: %v, want the code InvalidArgument", err)
	}
	members, err := c.Members(t.Context())
	if err != nil || len(members) != 1 || members[0].PeerAddrs[0] != "127.0.0.1:1" || members[0].ClientAddrs[0] != "127.0.0.1:2" {
		t.Errorf("got the members %+v, %v", members, err)
	}
	if err := c.MoveLeader(t.Context(), 99); !errors.Is(err, kv.ErrMemberNotFound) {
		t.Errorf("transfer to an unknown member: %v, want ErrMemberNotFound", err)
	}
}

// Silent servers must not use up the time limit of a call, even if it is shorter than the other
// time limits.
func TestShortCallWithSilentServers(t *testing.T) { virtual.Run(t, testShortCallWithSilentServers) }

func testShortCallWithSilentServers(t *testing.T) {
	addr, _ := serve(t, kvtest.NewModel(kv.Limits{}), server.Config{LogLevel: new(slog.LevelVar)})
	silent := newProxy(t, addr)
	silent.frozen.Store(true)
	for _, call := range []func(*client.Client) error{
		func(c *client.Client) error { _, err := c.Put(t.Context(), "a", "1"); return err },
		func(c *client.Client) error {
			return c.CallHTTP(t.Context(), http.MethodGet, "/v1/log-level", nil, nil)
		},
	} {
		endpoints := []string{silent.addr(), silent.addr(), addr}
		if err := call(open(t, client.Config{Endpoints: endpoints, Timeout: shortTimeout, DialTimeout: time.Hour, Stall: time.Hour})); err != nil {
			t.Error(err)
		}
	}
}
