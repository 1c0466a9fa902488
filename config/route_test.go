package config_test

import (
	"bytes"
	"context"
	"io"
	"iter"
	"net"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/config"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/virtual"
)

// splitProxy relays connections to a member, with one route for gRPC and one for HTTP/1.
type splitProxy struct {
	addr     string
	grpc     context.Context // ends when the route for gRPC breaks
	stopGRPC context.CancelFunc
}

func startSplitProxy(t *testing.T, member string) *splitProxy {
	listener := virtual.Listen(t)
	p := &splitProxy{addr: listener.Addr().String()}
	p.grpc, p.stopGRPC = context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		for front, err := listener.Accept(); err == nil; front, err = listener.Accept() {
			running.Go(func() { p.relay(t.Context(), front, member) })
		}
	})
	t.Cleanup(func() {
		_ = listener.Close()
		running.Wait()
	})
	return p
}

func (p *splitProxy) relay(route context.Context, front net.Conn, member string) {
	defer front.Close()
	const grpcPreface = "PRI"
	first := make([]byte, len(grpcPreface))
	if _, err := io.ReadFull(front, first); err != nil {
		return
	}
	if string(first) == grpcPreface {
		route = p.grpc
	}
	if route.Err() != nil {
		return
	}
	back, err := virtual.Dial(route, member)
	if err != nil {
		return
	}
	defer context.AfterFunc(route, func() { _ = front.Close() })()
	var responses sync.WaitGroup
	responses.Go(func() {
		_, _ = io.Copy(front, back) // ends with either connection
		_ = front.Close()
	})
	_, _ = io.Copy(back, io.MultiReader(bytes.NewReader(first), front))
	_ = back.Close()
	responses.Wait()
}

// Reports use HTTP, so their success says nothing about the connection of the watch.
func TestA9ReportsHideALostWatch(t *testing.T) {
	virtual.Run(t, func(t *testing.T) {
		store, member := serveMetered(t)
		proxy := startSplitProxy(t, member.Addr().String())
		putValue(t, store, "app/v", "1")
		bindings := map[string]*config.Binding[field[int]]{}
		for _, name := range []string{"silent", "reporting"} {
			c := connect(t, client.Config{Endpoints: []string{proxy.addr}})
			b, err := config.Bind(t.Context(), c, "app/", field[int]{})
			must(t, err)
			defer b.Close()
			bindings[name] = b
		}
		must(t, bindings["reporting"].Report("web"))
		time.Sleep(time.Minute)

		proxy.stopGRPC()
		time.Sleep(time.Millisecond)
		putValue(t, store, "app/v", "2")
		time.Sleep(12 * time.Second)
		for name, b := range bindings {
			if b.Get().V != 1 || b.Err() == nil {
				t.Errorf("%s binding: got %v, %v; want 1 and an error", name, b.Get(), b.Err())
			}
		}

		time.Sleep(time.Minute)
		readers, err := connect(t, client.Config{Endpoints: []string{member.Addr().String()}}).Readers(t.Context(), "app/")
		if err != nil || len(readers) != 1 {
			t.Errorf("got the reports %v, %v; want one, because HTTP still works", readers, err)
		}
	})
}

// refusedWatches refuses new watches with the stored error. It can also refuse test reads.
type refusedWatches struct {
	kv.Store
	refusal     atomic.Pointer[kv.Error]
	limitsReads atomic.Bool
}

func (s *refusedWatches) Range(ctx context.Context, r kv.Range) (kv.RangeResult, error) {
	if s.limitsReads.Load() && r.CountOnly {
		return kv.RangeResult{}, kv.ErrRateLimited
	}
	return s.Store.Range(ctx, r)
}

func (s *refusedWatches) Watch(ctx context.Context, w kv.WatchRequest) iter.Seq2[kv.WatchBatch, error] {
	if refusal := s.refusal.Load(); refusal != nil {
		return func(yield func(kv.WatchBatch, error) bool) { yield(kv.WatchBatch{}, refusal) }
	}
	return s.Store.Watch(ctx, w)
}

// A watch can wait for its turn or for a rate limit, while reads on the same connection succeed.
func TestReadsDoNotHideAWatchThatWaits(t *testing.T) {
	for name, refusal := range map[string]*kv.Error{"unavailable": kv.ErrUnavailable, "rate limit": kv.ErrRateLimited} {
		virtual.Subtest(t, name, func(t *testing.T) {
			node := concordtest.Start(t, 1).Node(0)
			store := &refusedWatches{Store: node}
			member := serveStore(t, store, node)
			putValue(t, node, "app/v", "1")
			c := connect(t, client.Config{Endpoints: []string{member.Addr().String()}})
			plain, err := config.Bind(t.Context(), c, "app/", field[int]{})
			must(t, err)
			defer plain.Close()
			cached, err := config.BindCached(t.Context(), c, "app/", field[int]{}, config.Cache{File: filepath.Join(t.TempDir(), "cache")})
			must(t, err)
			defer cached.Close()
			expect := func(when string, value int, isOutdated bool) {
				t.Helper()
				for _, b := range []*config.Binding[field[int]]{plain, cached} {
					if b.Get().V != value || (b.Err() != nil) != isOutdated {
						t.Fatalf("%s: got %v, %v; want %d, and an error: %t", when, b.Get(), b.Err(), value, isOutdated)
					}
				}
			}
			interrupt := func() {
				time.Sleep(time.Minute)
				store.refusal.Store(refusal)
				member.cut()
			}

			interrupt()
			time.Sleep(2 * time.Second)
			store.refusal.Store(nil)
			for range 15 {
				time.Sleep(time.Second)
				expect("after a short interruption", 1, false)
			}

			interrupt()
			time.Sleep(12 * time.Second)
			expect("without a watch", 1, true)
			store.refusal.Store(nil)
			time.Sleep(12 * time.Second)
			expect("after the return of a quiet watch", 1, false)

			interrupt()
			putValue(t, node, "app/v", "2")
			time.Sleep(12 * time.Second)
			expect("after a missed change", 1, true)
			store.refusal.Store(nil)
			time.Sleep(12 * time.Second)
			expect("after the return of the watch", 2, false)

			interrupt()
			store.limitsReads.Store(true)
			time.Sleep(12 * time.Second)
			expect("without a watch and reads", 2, true)
			store.refusal.Store(nil)
			time.Sleep(12 * time.Second)
			expect("with a watch, but without reads", 2, false)
		})
	}
}
