package client_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest"
	"github.com/concord-kv/concord/server"
	"github.com/concord-kv/concord/test/harness/need"
)

// The client must also behave like every other store if the server serves a real member.
func TestNode(t *testing.T) {
	need.Long(t)
	t.Parallel()
	kvtest.Run(t, func(t *testing.T) kv.Store {
		n, err := concord.Open(t.Context(), t.TempDir())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() {
			if err := n.Close(); err != nil {
				t.Error(err)
			}
		})
		addr, _ := serveCluster(t, n, n, server.Config{})
		return open(t, client.Config{Endpoints: []string{addr}})
	}, kvtest.Options{Seeds: 4})
}

// A client writes and watches while the member restarts. Each write must succeed, and
// the watch must yield every change once.
func TestNodeRestart(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	up := func() (*concord.Node, string, func()) {
		n, err := concord.Open(t.Context(), dir)
		if err != nil {
			t.Fatal(err)
		}
		addr, stop := serveCluster(t, n, n, server.Config{})
		return n, addr, func() {
			stop()
			if err := n.Close(); err != nil {
				t.Error(err)
			}
		}
	}
	_, addr, down := up()
	p := newProxy(t, addr)
	c := open(t, client.Config{Endpoints: []string{p.addr()}, Timeout: 2 * time.Minute})
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	seen := make(chan int64, 100)
	go func() {
		defer close(seen)
		for b, err := range c.Watch(ctx, kv.WatchRequest{Key: []byte("k")}) {
			if err != nil && !errors.Is(err, context.Canceled) {
				t.Errorf("the watch ended with the error %v", err)
			}
			for _, e := range b.Events {
				seen <- e.KV.Version
			}
			if len(b.Events) == 0 && err == nil {
				seen <- 0
			}
		}
	}()
	if v := <-seen; v != 0 {
		t.Fatalf("the first batch contains version %d, want no events", v)
	}
	for i := range 3 {
		for n := range 10 {
			want := int64(i*10 + n + 1)
			if _, err := kv.Put(ctx, c, "k", "v"); err != nil {
				t.Fatalf("put after %d restarts failed: %v", i, err)
			}
			if v := <-seen; v != want {
				t.Fatalf("the watch yielded version %d, want %d", v, want)
			}
		}
		down()
		_, addr, down = up()
		p.setTarget(addr)
	}
	down()
	cancel()
	for range seen {
	}
}
