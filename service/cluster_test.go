package service_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/service"
	"github.com/concord-kv/concord/test/harness/logtest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// onCluster runs a test with a new cluster of n members in virtual time. The members open no
// connections.
func onCluster(t *testing.T, n int, test func(t *testing.T, c *concordtest.Cluster)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) { test(t, concordtest.Start(t, n, concord.NoHealthChecks())) })
}

// after waits in virtual time.
func after(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

func web(i int) service.Instance {
	return service.Instance{Service: "web", ID: fmt.Sprint(i), Address: "10.0.0.1", Port: 1000 + i}
}

const ttl = 3 * time.Second

func register(t *testing.T, s kv.Store, in service.Instance) *service.Registration {
	t.Helper()
	r, err := service.Register(t.Context(), s, in, service.TTL(ttl), service.Logger(slog.New(slog.DiscardHandler)))
	must(t, err)
	t.Cleanup(func() { _ = r.Close(t.Context()) })
	return r
}

// put registers instances that nothing renews.
func put(t *testing.T, s kv.Store, ttl time.Duration, ids ...int) {
	t.Helper()
	for _, id := range ids {
		_, err := service.Put(t.Context(), s, web(id), ttl)
		must(t, err)
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// describe returns the IDs of the healthy instances. The ID of a retained instance ends with "!".
func describe(s service.Service) string {
	var ids []string
	for _, in := range s.Healthy() {
		ids = append(ids, in.ID+map[bool]string{true: "!"}[in.Retained])
	}
	return strings.Join(ids, " ")
}

func expect(t *testing.T, s kv.Store, when, want string) {
	t.Helper()
	got, err := service.Lookup(t.Context(), s, "WEB")
	must(t, err)
	if describe(got) != want || got.MassFailure != strings.Contains(want, "!") {
		t.Fatalf("%s: got the instances %q and MassFailure %t, want %q", when, describe(got), got.MassFailure, want)
	}
}

// record watches a service until the test ends. The returned function returns all states so far.
func record(t *testing.T, s kv.Store, name string) func() string {
	var mu sync.Mutex
	var states []string
	var wg sync.WaitGroup
	t.Cleanup(wg.Wait)
	wg.Go(func() {
		for got, err := range service.Watch(t.Context(), s, name) {
			mu.Lock()
			states = append(states, "["+describe(got)+"]")
			if err != nil {
				states = append(states, err.Error())
			}
			mu.Unlock()
		}
	})
	after(time.Second)
	return func() string {
		after(100 * time.Millisecond)
		mu.Lock()
		defer mu.Unlock()
		return strings.Join(states, "")
	}
}

func TestRegistration(t *testing.T) {
	onCluster(t, 1, func(t *testing.T, c *concordtest.Cluster) {
		s := c.Node(0)
		states, others := record(t, s, "web"), record(t, s, "web2")
		r := register(t, s, web(1))
		after(time.Second)
		must(t, r.Add(t.Context(), web(2)))
		after(time.Minute)
		if leases, err := s.Leases(t.Context()); err != nil || len(leases.IDs) != 1 {
			t.Errorf("got the leases %v (%v), want one lease", leases.IDs, err)
		}
		must(t, r.Remove(t.Context(), "web", "1"))
		if err := r.Remove(t.Context(), "web", "1"); !errors.Is(err, service.ErrNotRegistered) {
			t.Errorf("second Remove: got %v, want ErrNotRegistered", err)
		}
		after(time.Second)
		must(t, r.Close(t.Context()))
		if got, want := states(), "[][1][1 2][2][]"; got != want || others() != "[]" {
			t.Errorf("got the states %s, and %s for another service; want %s and []", got, others(), want)
		}
	})
}

// lostResponse is a store that executes each transaction, but returns an error while lose is true.
type lostResponse struct {
	kv.Store
	lose bool
}

func (s *lostResponse) Txn(ctx context.Context, txn kv.Txn) (kv.TxnResult, error) {
	res, err := s.Store.Txn(ctx, txn)
	if s.lose {
		err = kv.ErrUnavailable
	}
	return res, err
}

func TestRemoveAfterLostResponse(t *testing.T) {
	onCluster(t, 1, func(t *testing.T, c *concordtest.Cluster) {
		s := &lostResponse{Store: c.Node(0)}
		r := register(t, s, web(1))
		s.lose = true
		if err := r.Add(t.Context(), web(2)); !errors.Is(err, kv.ErrUnavailable) {
			t.Fatalf("Add: got %v, want ErrUnavailable", err)
		}
		s.lose = false
		must(t, r.Remove(t.Context(), "web", "2"))
		expect(t, s, "after Remove", "1")
	})
}

// TestSameID checks that an old process does not deregister the instance of a new process with the
// same ID.
func TestSameID(t *testing.T) {
	onCluster(t, 1, func(t *testing.T, c *concordtest.Cluster) {
		s := c.Node(0)
		closed, removed := register(t, s, web(1)), register(t, s, web(1))
		register(t, s, web(1))
		must(t, closed.Close(t.Context()))
		must(t, removed.Remove(t.Context(), "web", "1"))
		expect(t, s, "after the end of the old processes", "1")
	})
}

func TestPutRenews(t *testing.T) {
	onCluster(t, 1, func(t *testing.T, c *concordtest.Cluster) {
		s := c.Node(0)
		put(t, s, ttl, 1)
		revision := s.Status().Revision
		for range 5 {
			after(ttl / 2)
			put(t, s, ttl, 1)
		}
		if got := s.Status().Revision; got != revision {
			t.Errorf("got the revision %d after the renewals, want %d", got, revision)
		}
		after(ttl - 10*time.Millisecond)
		expect(t, s, "before the TTL has passed", "1")
		after(time.Second)
		expect(t, s, "after the TTL", "")
		if _, err := service.Put(t.Context(), s, web(1), 0); kv.CodeOf(err) != kv.InvalidArgument {
			t.Errorf("without a TTL and a check: got %v, want an invalid argument", err)
		}
	})
}

// TestPutRemovesCheck checks that a registration without a health check replaces a registration
// with a check.
func TestPutRemovesCheck(t *testing.T) {
	onCluster(t, 1, func(t *testing.T, c *concordtest.Cluster) {
		s, checked := c.Node(0), web(1)
		checked.Check = &service.Check{URL: "tcp"}
		_, err := service.Put(t.Context(), s, checked, ttl)
		must(t, err)
		put(t, s, ttl, 1, 2)
		after(time.Second)
		expect(t, s, "after the second registration", "1 2") // with its check, instance 1 would be unknown
	})
}

// TestLongKey checks that an instance whose health key would exceed the size limit does not block
// other instances.
func TestLongKey(t *testing.T) {
	onCluster(t, 1, func(t *testing.T, c *concordtest.Cluster) {
		s, txn := c.Node(0), kv.Txn{}
		longest := "db/" + strings.Repeat("x", kv.Limits{}.WithDefaults().KeyBytes-len(service.CheckPrefix+"db/"))
		for _, name := range []string{longest, "web/1"} {
			txn.Success = append(txn.Success, kv.Op{Kind: kv.OpPut, Key: []byte(service.Prefix + name), Value: web(1).Value()},
				kv.Op{Kind: kv.OpPut, Key: []byte(service.CheckPrefix + name), Value: []byte(`{"url":"tcp://10.0.0.1:80"}`)})
		}
		_, err := s.Txn(t.Context(), txn)
		must(t, err)
		after(time.Second)
		got, err := service.Lookup(t.Context(), s, "web")
		must(t, err)
		if len(got.Instances) != 1 || got.Instances[0].State != service.Unknown {
			t.Errorf("got the instances %+v, want one instance with the state unknown", got.Instances)
		}
	})
}

// TestOutages checks that an instance remains during outages of the cluster, and returns after a
// partition.
func TestOutages(t *testing.T) {
	onCluster(t, 3, func(t *testing.T, c *concordtest.Cluster) {
		own := (c.Leader() + 1) % 3
		a, b := (own+1)%3, (own+2)%3
		register(t, c.Node(own), web(1))
		states := record(t, c.Node(own), "web")
		c.Kill(a)
		c.Kill(b)
		after(time.Minute)
		c.Restart(a)
		c.Restart(b)
		after(time.Minute)
		if got := states(); got != "[1]" {
			t.Errorf("got the states %s without a quorum, want [1]", got)
		}
		c.Partition([]int{own}, []int{a, b})
		after(4 * ttl)
		expect(t, c.Node(a), "during the partition", "")
		c.Heal()
		after(4 * ttl)
		expect(t, c.Node(a), "after the partition", "1")
	})
}

func TestMassFailure(t *testing.T) {
	onCluster(t, 3, func(t *testing.T, c *concordtest.Cluster) {
		old := c.Leader()
		s := c.Node((old + 1) % 3)
		lease, err := s.Grant(t.Context(), kv.Grant{TTL: ttl})
		must(t, err)
		for id := range 3 {
			_, err := s.Put(t.Context(), service.Prefix+"web/"+fmt.Sprint(id), string(web(id).Value()), kv.WithLease(lease.ID))
			must(t, err)
		}
		put(t, s, 2*time.Minute, 3)
		survivor := register(t, s, web(4))
		states := record(t, s, "web")
		after(ttl)
		// The time of the failure is stored in a second write, which the watch can report
		// separately.
		const retained = "[0! 1! 2! 3 4]"
		if got, want := states(), "[0 1 2 3 4]"+retained; got != want && got != want+retained {
			t.Errorf("got the states %s, want %s", got, want)
		}
		c.Kill(old)
		after(3 * time.Minute)
		expect(t, s, "after a later failure, with a new leader", "0! 1! 2! 3! 4")
		must(t, survivor.Close(t.Context()))
		must(t, service.Deregister(t.Context(), s, "web", "0"))
		after(10 * time.Millisecond)
		expect(t, s, "after two deregistrations", "1! 2! 3!")
		after(2 * time.Minute)
		expect(t, s, "after five minutes", "")
	})
}

func TestMassFailureEndsAfterRecovery(t *testing.T) {
	onCluster(t, 1, func(t *testing.T, c *concordtest.Cluster) {
		s := c.Node(0)
		put(t, s, ttl, 0, 1, 2, 3, 4)
		after(ttl + time.Second)
		put(t, s, time.Hour, 0, 1)
		after(time.Second)
		expect(t, s, "after two of five have recovered", "0 1 2! 3! 4!")
		put(t, s, time.Hour, 2)
		after(time.Second)
		expect(t, s, "after three of five have recovered", "0 1 2")
	})
}

func TestNoMassFailure(t *testing.T) {
	for name, run := range map[string]func(*testing.T, *concordtest.Cluster){
		"four instances": func(t *testing.T, c *concordtest.Cluster) { put(t, c.Node(0), ttl, 0, 1, 2) },
		"half": func(t *testing.T, c *concordtest.Cluster) {
			put(t, c.Node(0), ttl, 0, 1, 2)
			put(t, c.Node(0), 30*time.Second, 3, 4)
		},
		"slow failures": func(t *testing.T, c *concordtest.Cluster) {
			for id := range 6 {
				put(t, c.Node(0), time.Duration(1+11*id)*time.Second, id)
			}
		},
		"slow failures that a restarted member applies again": func(t *testing.T, c *concordtest.Cluster) {
			for id := range 6 {
				put(t, c.Node(0), time.Duration(1+11*id)*time.Second, id)
			}
			after(time.Minute)
			c.Kill(0)
			c.Restart(0)
			c.WaitReady()
		},
		"deregistrations after the failure of a minority": func(t *testing.T, c *concordtest.Cluster) {
			put(t, c.Node(0), ttl, 0, 1, 2)
			put(t, c.Node(0), time.Hour, 3, 4, 5, 6)
			after(ttl + time.Second)
			for id := 3; id <= 6; id++ {
				must(t, service.Deregister(t.Context(), c.Node(0), "web", fmt.Sprint(id)))
				after(time.Second)
			}
		},
		"revoked leases": func(t *testing.T, c *concordtest.Cluster) {
			r := register(t, c.Node(0), web(0))
			for id := range 6 {
				must(t, r.Add(t.Context(), web(id)))
			}
			must(t, r.Close(t.Context()))
		},
		"deleted keys": func(t *testing.T, c *concordtest.Cluster) {
			put(t, c.Node(0), time.Hour, 0, 1, 2, 3, 4)
			_, err := kv.DeleteRange(t.Context(), c.Node(0), kv.Op{Key: []byte(service.Prefix + "web/0"), End: []byte(service.Prefix + "web/5")})
			must(t, err)
		},
	} {
		t.Run(name, func(t *testing.T) {
			onCluster(t, 1, func(t *testing.T, c *concordtest.Cluster) {
				put(t, c.Node(0), time.Hour, 9)
				run(t, c)
				after(time.Minute)
				expect(t, c.Node(0), "after one minute", "9")
			})
		})
	}
}

// TestLargeService checks a service that needs several reads, and several transactions to retain
// its instances.
func TestLargeService(t *testing.T) {
	onCluster(t, 1, func(t *testing.T, c *concordtest.Cluster) {
		const size = 3000
		s, txn := c.Node(0), kv.Txn{}
		for id := range size {
			txn.Success = append(txn.Success, kv.Op{Kind: kv.OpPut, Key: []byte(service.Prefix + "web/" + fmt.Sprint(id)), Value: web(id).Value(), TTL: ttl})
		}
		_, err := s.Txn(t.Context(), txn)
		must(t, err)
		after(2 * ttl)
		for id := range size {
			txn.Success[id].TTL = time.Hour
		}
		_, err = s.Txn(t.Context(), kv.Txn{Success: txn.Success[:size/2-1]})
		must(t, err)
		after(time.Second)
		all, err := service.List(t.Context(), s)
		must(t, err)
		if len(all) != 1 || len(all[0].Healthy()) != size || !all[0].MassFailure {
			t.Errorf("got %d services, want one service with %d instances and a mass failure", len(all), size)
		}
	})
}

// lostRevoke is a store whose first revocation has no effect and an unknown outcome.
type lostRevoke struct {
	kv.Store
	lost bool
}

func (s *lostRevoke) Revoke(ctx context.Context, id kv.LeaseID) (kv.Header, error) {
	if !s.lost {
		s.lost = true
		return kv.Header{}, kv.ErrUnavailable
	}
	return s.Store.Revoke(ctx, id)
}

func TestCloseAfterLostRequest(t *testing.T) {
	onCluster(t, 1, func(t *testing.T, c *concordtest.Cluster) {
		must(t, register(t, &lostRevoke{Store: c.Node(0)}, web(1)).Close(t.Context()))
		expect(t, c.Node(0), "after Close", "")
	})
}

func TestRegistrationReturnsAfterOtherProcess(t *testing.T) {
	onCluster(t, 1, func(t *testing.T, c *concordtest.Cluster) {
		s := c.Node(0)
		register(t, s, web(1))
		for _, lifetime := range []time.Duration{0, time.Minute} {
			second := register(t, s, web(1))
			after(lifetime)
			must(t, second.Close(t.Context()))
			after(ttl / 2)
			expect(t, s, "after the end of a second process with the same ID", "1")
		}
	})
}

func TestDeregisteredInstanceStaysAway(t *testing.T) {
	onCluster(t, 1, func(t *testing.T, c *concordtest.Cluster) {
		s, checked := c.Node(0), web(2)
		checked.Check = &service.Check{URL: "/", RemoveAfter: time.Minute}
		must(t, register(t, s, web(1)).Add(t.Context(), checked))
		after(time.Minute)
		must(t, service.Deregister(t.Context(), s, "web", "1"))
		must(t, service.Deregister(t.Context(), s, "web", "2"))
		after(time.Minute)
		if got, err := service.Lookup(t.Context(), s, "web"); err != nil || len(got.Instances) > 0 {
			t.Errorf("got %v and %v, want no instances", got.Instances, err)
		}
	})
}

func TestBlockedLoggerStopsNoRenewal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := concordtest.Start(t, 3)
		r, err := service.Register(t.Context(), c.Node(2), web(1), service.TTL(ttl), service.Logger(logtest.Blocked(t)))
		must(t, err)
		t.Cleanup(func() { _ = r.Close(t.Context()) })
		c.Partition([]int{0, 1}, []int{2})
		after(5 * ttl)
		c.Heal()
		after(5 * ttl)
		expect(t, c.Node(0), "after the outage", "1")
	})
}

func TestDeregisteredInstanceStaysRemoved(t *testing.T) {
	onCluster(t, 3, func(t *testing.T, c *concordtest.Cluster) {
		leader, own := c.Node(c.Leader()), (c.Leader()+1)%3
		r := register(t, c.Node(own), web(1))
		must(t, r.Add(t.Context(), web(2)))
		must(t, service.Deregister(t.Context(), leader, "web", "1"))
		after(ttl)
		c.Partition([]int{own})
		after(3 * ttl)
		expect(t, leader, "during the outage", "")
		c.Heal()
		after(3 * ttl)
		expect(t, leader, "after the outage", "2")
		must(t, r.Add(t.Context(), web(1)))
		expect(t, leader, "after Add", "1 2")
	})
}

// revokedAfterRenewal revokes a lease directly after the first renewal.
type revokedAfterRenewal struct {
	kv.Store
	once sync.Once
}

func (s *revokedAfterRenewal) KeepAlive(ctx context.Context, id kv.LeaseID) (kv.LeaseResult, error) {
	res, err := s.Store.KeepAlive(ctx, id)
	s.once.Do(func() { _, err = s.Revoke(ctx, id) })
	return res, err
}

func TestLostLeaseIsNoDeregistration(t *testing.T) {
	onCluster(t, 1, func(t *testing.T, c *concordtest.Cluster) {
		register(t, &revokedAfterRenewal{Store: c.Node(0)}, web(1))
		after(2 * ttl)
		expect(t, c.Node(0), "after the loss of the lease", "1")
	})
}

// The test panics if a goroutine remains after the end of the cluster.
func TestHelpersEndWithTheirMember(t *testing.T) {
	onCluster(t, 1, func(t *testing.T, c *concordtest.Cluster) {
		s := c.Node(0)
		_, err := service.Register(t.Context(), s, web(1))
		must(t, err)
		go func() {
			for range service.Watch(context.Background(), s, "web") {
			}
		}()
		after(time.Second)
	})
}
