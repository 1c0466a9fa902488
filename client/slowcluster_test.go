package client_test

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest"
	"github.com/concord-kv/concord/server"
	"github.com/concord-kv/concord/test/harness/virtual"
)

// slowRenewals is a store under heavy load.
type slowRenewals struct {
	kv.Store
	delay    time.Duration
	requests atomic.Int64
}

func (s *slowRenewals) KeepAlive(ctx context.Context, id kv.LeaseID) (kv.LeaseResult, error) {
	s.requests.Add(1)
	if !retry.Sleep(ctx, s.delay) {
		return kv.LeaseResult{}, ctx.Err()
	}
	return s.Store.KeepAlive(ctx, id)
}

// A lock with the default TTL has 4.6 s for a renewal.
func TestKeepAliveOutwaitsSlowCluster(t *testing.T) {
	for _, members := range []int{1, 3} {
		t.Run(fmt.Sprint(members, " members"), func(t *testing.T) {
			virtual.Run(t, func(t *testing.T) { testKeepAliveOutwaitsSlowCluster(t, members) })
		})
	}
}

func testKeepAliveOutwaitsSlowCluster(t *testing.T, members int) {
	model := kvtest.NewModel(kv.Limits{})
	var stores []*slowRenewals
	var endpoints []string
	for i := range members {
		stores = append(stores, &slowRenewals{Store: model, delay: 4 * time.Second})
		address, _ := serve(t, stores[i], server.Config{})
		endpoints = append(endpoints, address)
	}
	c := open(t, client.Config{Endpoints: endpoints})
	lease, err := c.Grant(t.Context(), kv.Grant{TTL: time.Minute})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 4600*time.Millisecond)
	defer cancel()
	if _, err := c.KeepAlive(ctx, lease.ID); err != nil {
		t.Fatal(err)
	}
	var requests int64
	for _, s := range stores {
		requests += s.requests.Load()
	}
	if requests > 3 {
		t.Errorf("the renewal has sent %d requests, want at most 3", requests)
	}
	before := stores[0].requests.Load()
	early, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer time.AfterFunc(time.Second, cancel).Stop()
	_, _ = c.KeepAlive(early, lease.ID) // canceled before it tries another member
	if stores[0].requests.Load() != before+1 {
		t.Error("the client has left a member that is as fast as the others")
	}
}

func TestKeepAliveSkipsFaultyMembers(t *testing.T) { virtual.Run(t, testKeepAliveSkipsFaultyMembers) }

func testKeepAliveSkipsFaultyMembers(t *testing.T) {
	model := kvtest.NewModel(kv.Limits{})
	hanging, _ := serve(t, &slowRenewals{Store: model, delay: time.Hour}, server.Config{})
	down, stop := serve(t, model, server.Config{})
	stop()
	working, _ := serve(t, model, server.Config{})
	lease, err := model.Grant(t.Context(), kv.Grant{TTL: time.Hour})
	if err != nil {
		t.Fatal(err)
	}
	for id, want := range map[kv.LeaseID]error{lease.ID: nil, lease.ID + 1: kv.ErrLeaseNotFound} {
		c := open(t, client.Config{Endpoints: []string{hanging, down, working}})
		for _, limit := range []time.Duration{2500 * time.Millisecond, 500 * time.Millisecond} { // the client stays at the working member
			began := time.Now()
			if _, err := c.KeepAlive(t.Context(), id); !errors.Is(err, want) || time.Since(began) > limit {
				t.Errorf("got the error %v after %v, want %v within %v", err, time.Since(began), want, limit)
			}
		}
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

// gRPC's own retries would cost each client of a fleet eight attempts for each question.
func TestMemberThatIsDownIsDialedOnlyForCalls(t *testing.T) {
	start := func(t *testing.T, isDownFirst bool) (*closingListener, *client.Client) {
		down := &closingListener{Listener: virtual.Listen(t)}
		t.Cleanup(func() { _ = down.Close() })
		go down.run()
		slow, _ := serve(t, &slowRenewals{Store: kvtest.NewModel(kv.Limits{}), delay: 2500 * time.Millisecond}, server.Config{})
		endpoints := []string{slow, down.Addr().String()}
		if isDownFirst {
			slices.Reverse(endpoints)
		}
		return down, open(t, client.Config{Endpoints: endpoints})
	}
	for name, isDownFirst := range map[string]bool{"a failover": true, "the copy of a renewal": false} {
		virtual.Subtest(t, name, func(t *testing.T) {
			down, c := start(t, isDownFirst)
			lease, err := c.Grant(t.Context(), kv.Grant{TTL: time.Hour})
			if err == nil && !isDownFirst {
				_, err = c.KeepAlive(t.Context(), lease.ID)
			}
			if err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Minute)
			if n := down.accepted.Load(); n < 1 || n > 2 {
				t.Errorf("the member has received %d connections, want 1 or 2", n)
			}
		})
	}
}

func TestCallFindsMemberThatHasReturned(t *testing.T) {
	virtual.Run(t, func(t *testing.T) {
		node := concordtest.Start(t, 1).Node(0)
		first, second := startBusyMember(t, node, 0), startBusyMember(t, node, 0)
		c := open(t, client.Config{Endpoints: []string{first.address(), second.address()}, Stall: time.Minute, MaxBackoff: time.Minute})
		first.kill()
		if err := readOnce(t, c, 0); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		first.start()
		second.kill()
		began := time.Now()
		if err := readOnce(t, c, 0); err != nil || time.Since(began) > time.Second {
			t.Errorf("the read has taken %v, with the error %v", time.Since(began), err)
		}
	})
}

func TestExtremeValuesOfStall(t *testing.T) {
	virtual.Run(t, func(t *testing.T) {
		store := &slowRenewals{Store: kvtest.NewModel(kv.Limits{}), delay: time.Second}
		addr, _ := serve(t, store, server.Config{})
		c := open(t, client.Config{Endpoints: []string{addr}, Stall: math.MaxInt64})
		lease, err := c.Grant(t.Context(), kv.Grant{TTL: time.Hour})
		if err == nil {
			_, err = c.KeepAlive(t.Context(), lease.ID)
		}
		if n := store.requests.Load(); err != nil || n != 1 {
			t.Errorf("with the longest Stall, a renewal has needed %d requests, and has the error %v", n, err)
		}
		if _, err := client.New(client.Config{Endpoints: []string{addr}, Stall: -1}); kv.CodeOf(err) != kv.InvalidArgument {
			t.Errorf("got the error %v for a negative Stall", err)
		}
	})
}
