package client_test

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest"
	"github.com/concord-kv/concord/server"
	"github.com/concord-kv/concord/test/harness/virtual"
)

// connectToBusyMembers returns members, and a client that uses the first one and has a lease.
func connectToBusyMembers(t *testing.T, count int) ([]*busyMember, *client.Client, kv.LeaseID) {
	node := concordtest.Start(t, 1).Node(0)
	var members []*busyMember
	var endpoints []string
	for range count {
		m := startBusyMember(t, node, 0)
		members = append(members, m)
		endpoints = append(endpoints, m.address())
	}
	c := open(t, client.Config{Endpoints: endpoints})
	lease, err := c.Grant(t.Context(), kv.Grant{TTL: time.Hour})
	if err != nil {
		t.Fatal(err)
	}
	return members, c, lease.ID
}

// renewLikeLock renews a lease in the time that a lock with the default TTL has for it.
func renewLikeLock(t *testing.T, c *client.Client, lease kv.LeaseID) error {
	ctx, cancel := context.WithTimeout(t.Context(), 4600*time.Millisecond)
	defer cancel()
	_, err := c.KeepAlive(ctx, lease)
	return err
}

func readOnce(t *testing.T, c *client.Client, _ kv.LeaseID) error {
	_, err := c.Range(t.Context(), kv.Range{Key: []byte("a")})
	return err
}

func watchOnce(t *testing.T, c *client.Client, _ kv.LeaseID) error {
	for _, err := range c.Watch(t.Context(), kv.WatchRequest{Key: []byte("a")}) {
		return err
	}
	return errors.New("the watch has ended")
}

// The budget has six tokens, but all calls leave a hanging member as fast as one does.
func TestTimeToLeaveHangingMember(t *testing.T) {
	for _, c := range []struct {
		name    string
		call    func(*testing.T, *client.Client, kv.LeaseID) error
		calls   int
		hanging int
		limit   time.Duration
	}{
		{"one renewal", renewLikeLock, 1, 1, 1200 * time.Millisecond},
		{"many renewals", renewLikeLock, 50, 1, 1200 * time.Millisecond},
		{"many renewals, two members", renewLikeLock, 50, 2, 3200 * time.Millisecond},
		{"one read", readOnce, 1, 1, 2100 * time.Millisecond},
		{"many reads", readOnce, 12, 1, 2100 * time.Millisecond}, // more would share a stream
		{"many watches", watchOnce, 50, 1, 4 * time.Second},
	} {
		virtual.Subtest(t, c.name, func(t *testing.T) {
			members, cl, lease := connectToBusyMembers(t, 5)
			for _, m := range members[:c.hanging] {
				m.silence()
			}
			began := time.Now()
			var calls sync.WaitGroup
			for range c.calls {
				calls.Go(func() {
					if err := c.call(t, cl, lease); err != nil {
						t.Error(err)
					}
				})
			}
			calls.Wait()
			t.Logf("the calls have taken %v", time.Since(began))
			if time.Since(began) > c.limit {
				t.Errorf("want at most %v", c.limit)
			}
		})
	}
}

func TestSlowReadsLeaveBudgetForRenewals(t *testing.T) {
	virtual.Run(t, testSlowReadsLeaveBudgetForRenewals)
}

func testSlowReadsLeaveBudgetForRenewals(t *testing.T) {
	members, c, lease := connectToBusyMembers(t, 3)
	for _, m := range members {
		m.slowDown(2500 * time.Millisecond)
	}
	for range 20 {
		if err := readOnce(t, c, lease); err != nil {
			t.Fatal(err)
		}
	}
	for _, m := range members {
		m.slowDown(0)
	}
	members[0].silence()
	began := time.Now()
	if err := renewLikeLock(t, c, lease); err != nil || time.Since(began) > 1200*time.Millisecond {
		t.Errorf("the renewal has taken %v, with the error %v", time.Since(began), err)
	}
}

func TestSlowHandshakeMayFinish(t *testing.T) {
	for _, count := range []int{1, 3} {
		virtual.Subtest(t, fmt.Sprint(count, " members"), func(t *testing.T) {
			node := concordtest.Start(t, 1).Node(0)
			var endpoints []string
			for range count {
				m := startBusyMember(t, node, 0)
				m.slowDown(2500 * time.Millisecond)
				endpoints = append(endpoints, m.address())
			}
			if err := readOnce(t, open(t, client.Config{Endpoints: endpoints}), 0); err != nil {
				t.Errorf("with the default limits: %v", err)
			}
			err := readOnce(t, open(t, client.Config{Endpoints: endpoints, DialTimeout: 2 * time.Second}), 0)
			if !errors.Is(err, client.ErrNoHandshake) {
				t.Errorf("with DialTimeout: got the error %v, want ErrNoHandshake", err)
			}
		})
	}
}

func TestHandshakeMayOutlastTheLimitForSilence(t *testing.T) {
	virtual.Run(t, func(t *testing.T) {
		const handshake = 4800 * time.Millisecond // a member waits for 5 s
		members, _, _ := connectToBusyMembers(t, 3)
		var endpoints []string
		for _, m := range members {
			m.slowDown(handshake)
			time.AfterFunc(handshake-time.Millisecond, func() { m.slowDown(0) })
			endpoints = append(endpoints, m.address())
		}
		dials := delayDials(members, func(int64) time.Duration { return 0 })
		err := readOnce(t, open(t, client.Config{Endpoints: endpoints}), 0)
		if err != nil || dials.Load() > 3 {
			t.Errorf("got the error %v after %d connections, want at most one per member", err, dials.Load())
		}
	})
}

// slowWatches is a store that needs time to create a watch, and records its concurrent work.
type slowWatches struct {
	kv.Store
	working, mostWorking, created atomic.Int64
}

func (s *slowWatches) work(d time.Duration) {
	s.mostWorking.Store(max(s.mostWorking.Load(), s.working.Add(1)))
	time.Sleep(d)
	s.working.Add(-1)
}

func (s *slowWatches) Watch(ctx context.Context, w kv.WatchRequest) iter.Seq2[kv.WatchBatch, error] {
	s.work(100 * time.Millisecond)
	s.created.Add(1)
	return s.Store.Watch(ctx, w)
}

func (s *slowWatches) KeepAlive(ctx context.Context, id kv.LeaseID) (kv.LeaseResult, error) {
	s.work(900 * time.Millisecond)
	return s.Store.KeepAlive(ctx, id)
}

func TestWatchesResumeInTurnAfterRenewal(t *testing.T) {
	for _, c := range []struct {
		watches, atOnce int64
		limit           time.Duration
	}{
		{watches: 10, atOnce: 1, limit: 3 * time.Second},
		{watches: 500, atOnce: 32, limit: 10 * time.Second},
	} {
		virtual.Subtest(t, fmt.Sprint(c.watches), func(t *testing.T) {
			model := kvtest.NewModel(kv.Limits{})
			first, stop := serve(t, partitionedStore{model}, server.Config{})
			next := &slowWatches{Store: model}
			second, _ := serve(t, next, server.Config{})
			cl := open(t, client.Config{Endpoints: []string{first, second}})
			lease, err := cl.Grant(t.Context(), kv.Grant{TTL: time.Hour})
			if err != nil {
				t.Fatal(err)
			}
			for range c.watches {
				go func() {
					for range cl.Watch(t.Context(), kv.WatchRequest{Key: []byte("a")}) {
					}
				}()
			}
			time.Sleep(time.Second)
			go func() { _, _ = cl.KeepAlive(t.Context(), lease.ID) }()
			time.Sleep(time.Millisecond)
			stop()
			time.Sleep(c.limit)
			if resumed, atOnce := next.created.Load(), next.mostWorking.Load(); resumed != c.watches || atOnce > c.atOnce {
				t.Errorf("%d watches have resumed, with %d requests at once; want %d, with at most %d", resumed, atOnce, c.watches, c.atOnce)
			}
		})
	}
}

func TestRenewalThatNeedsLogin(t *testing.T) {
	for name, disturb := range map[string]func(members []*busyMember){
		"the member hangs after it has rejected the token": func(members []*busyMember) {
			members[0].slowDown(100 * time.Millisecond)
			time.AfterFunc(150*time.Millisecond, members[0].silence)
		},
		"all members are slow": func(members []*busyMember) {
			for _, m := range members {
				m.slowDown(time.Second)
			}
		},
	} {
		virtual.Subtest(t, name, func(t *testing.T) {
			node, _ := withUsers(t, server.AuthConfig{})
			var members []*busyMember
			var endpoints []string
			for range 3 {
				m := startBusyMember(t, node, 0)
				members = append(members, m)
				endpoints = append(endpoints, m.address())
			}
			c := open(t, client.Config{Endpoints: endpoints, User: "alice", Password: "pass"})
			lease, err := c.Grant(t.Context(), kv.Grant{TTL: time.Hour})
			if err != nil {
				t.Fatal(err)
			}
			time.Sleep(6 * time.Minute) // the login token expires
			disturb(members)
			if err := renewLikeLock(t, c, lease.ID); err != nil {
				t.Error(err)
			}
		})
	}
}

// refusedRenewals is a store that is overloaded.
type refusedRenewals struct {
	kv.Store
	requests atomic.Int64
}

func (s *refusedRenewals) KeepAlive(context.Context, kv.LeaseID) (kv.LeaseResult, error) {
	s.requests.Add(1)
	return kv.LeaseResult{}, kv.ErrOverloaded
}

func TestRefusedCopyIsNotRepeated(t *testing.T) { virtual.Run(t, testRefusedCopyIsNotRepeated) }

func testRefusedCopyIsNotRepeated(t *testing.T) {
	model := kvtest.NewModel(kv.Limits{})
	refusing := &refusedRenewals{Store: model}
	first, _ := serve(t, &slowRenewals{Store: model, delay: 3 * time.Second}, server.Config{})
	second, _ := serve(t, refusing, server.Config{})
	lease := holdLease(t, open(t, client.Config{Endpoints: []string{first, second}}))
	time.Sleep(time.Minute)
	const tokensPerMinute = 6 + 12
	if copies := refusing.requests.Load(); copies > tokensPerMinute || lease.Err() != nil {
		t.Errorf("got %d copies, want at most %d; the lease has the error %v", copies, tokensPerMinute, lease.Err())
	}
}

// firstWatchHangs is like a gRPC proxy that gives one stream to a paused member.
type firstWatchHangs struct {
	kv.Store
	requests atomic.Int64
}

func (s *firstWatchHangs) Watch(ctx context.Context, w kv.WatchRequest) iter.Seq2[kv.WatchBatch, error] {
	if s.requests.Add(1) == 1 {
		<-ctx.Done()
	}
	return s.Store.Watch(ctx, w)
}

func TestHangingWatchLosesItsTurn(t *testing.T) { virtual.Run(t, testHangingWatchLosesItsTurn) }

func testHangingWatchLosesItsTurn(t *testing.T) {
	const watches = 10
	model := kvtest.NewModel(kv.Limits{})
	first, stop := serve(t, model, server.Config{})
	next := &firstWatchHangs{Store: model}
	second, _ := serve(t, next, server.Config{})
	c := open(t, client.Config{Endpoints: []string{first, second}})
	for range watches {
		go func() {
			for range c.Watch(t.Context(), kv.WatchRequest{Key: []byte("a")}) {
			}
		}()
	}
	time.Sleep(time.Second)
	stop()
	time.Sleep(10 * time.Second)
	if n := next.requests.Load(); n != watches {
		t.Errorf("%d of %d watches have tried to resume", n, watches)
	}
}
