package client_test

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest"
	"github.com/concord-kv/concord/server"
	"github.com/concord-kv/concord/test/harness/virtual"
)

// slowRenewals is a store under heavy load.
type slowRenewals struct{ kv.Store }

func (s slowRenewals) KeepAlive(ctx context.Context, id kv.LeaseID) (kv.LeaseResult, error) {
	if !retry.Sleep(ctx, 3*time.Second) {
		return kv.LeaseResult{}, ctx.Err()
	}
	return s.Store.KeepAlive(ctx, id)
}

func TestKeepAliveOutwaitsSlowCluster(t *testing.T) { virtual.Run(t, testKeepAliveOutwaitsSlowCluster) }

func testKeepAliveOutwaitsSlowCluster(t *testing.T) {
	store := slowRenewals{kvtest.NewModel(kv.Limits{})}
	first, _ := serve(t, store, server.Config{})
	second, _ := serve(t, store, server.Config{})
	c := open(t, client.Config{Endpoints: []string{first, second}, Timeout: 20 * time.Second})
	lease, err := c.Grant(t.Context(), kv.Grant{TTL: time.Minute})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := c.KeepAlive(t.Context(), lease.ID); err != nil {
		t.Error(err)
	}
}

// closingListener counts its connections, and closes them like a member that is down.
type closingListener struct {
	net.Listener
	accepted atomic.Int64
}

func (l *closingListener) run() {
	for {
		conn, err := l.Accept()
		if err != nil {
			return
		}
		l.accepted.Add(1)
		_ = conn.Close()
	}
}

func TestClientStopsDialingMemberThatItHasLeft(t *testing.T) { virtual.Run(t, testClientStopsDialing) }

func testClientStopsDialing(t *testing.T) {
	down := &closingListener{Listener: virtual.Listen(t)}
	defer down.Close()
	go down.run()
	working, stop := serve(t, kvtest.NewModel(kv.Limits{}), server.Config{})
	c := open(t, client.Config{Endpoints: []string{down.Addr().String(), working}, Timeout: time.Second})
	if _, err := kv.Put(t.Context(), c, "a", "b"); err != nil {
		t.Fatal(err)
	}
	time.Sleep(3 * time.Second)
	before := down.accepted.Load()
	time.Sleep(time.Minute)
	if n := down.accepted.Load() - before; n != 0 {
		t.Errorf("the client has opened %d connections that it does not need", n)
	}
	stop()
	if _, err := kv.Put(t.Context(), c, "a", "c"); err == nil || down.accepted.Load() == before {
		t.Errorf("after the next failure, the client has not tried the first member again; error: %v", err)
	}
}
