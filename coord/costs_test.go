package coord_test

import (
	"context"
	"errors"
	"iter"
	"math/rand/v2"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord/coord"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest"
)

// crowd is a store with many clients. It counts their costs, except those of leases.
type crowd struct {
	*testing.T
	store                                   kv.Store
	requests, writes, keys, watches, events atomic.Int64
}

// crowdClient is the connection of one process. Each message takes about a millisecond.
type crowdClient struct {
	kv.Store
	crowd *crowd
}

func (c *crowd) client() kv.Store { return &crowdClient{Store: c.store, crowd: c} }

func (c *crowd) check(err error) {
	c.Helper()
	if err != nil {
		c.Error(err)
	}
}

// restart waits until all clients are idle, and then forgets their costs.
func (c *crowd) restart() {
	time.Sleep(time.Second)
	for _, n := range []*atomic.Int64{&c.requests, &c.writes, &c.keys, &c.watches, &c.events} {
		n.Store(0)
	}
}

// together runs n processes at the same time.
func (c *crowd) together(n int, process func(s kv.Store)) (wait func()) {
	var group sync.WaitGroup
	for range n {
		group.Go(func() { process(c.client()) })
	}
	return group.Wait
}

func travel() { time.Sleep(500*time.Microsecond + rand.N(time.Millisecond)) }

func (s *crowdClient) Range(ctx context.Context, r kv.Range) (kv.RangeResult, error) {
	travel()
	defer travel()
	res, err := s.Store.Range(ctx, r)
	s.crowd.requests.Add(1)
	s.crowd.keys.Add(int64(len(res.KVs)))
	return res, err
}

func (s *crowdClient) Txn(ctx context.Context, t kv.Txn) (kv.TxnResult, error) {
	travel()
	defer travel()
	res, err := s.Store.Txn(ctx, t)
	s.crowd.requests.Add(1)
	if !t.ReadOnly() {
		s.crowd.writes.Add(1)
	}
	for _, op := range res.Ops {
		if op.Range != nil {
			s.crowd.keys.Add(int64(len(op.Range.KVs)))
		}
	}
	return res, err
}

func (s *crowdClient) Watch(ctx context.Context, w kv.WatchRequest) iter.Seq2[kv.WatchBatch, error] {
	s.crowd.watches.Add(1)
	return func(yield func(kv.WatchBatch, error) bool) {
		for batch, err := range s.Store.Watch(ctx, w) {
			s.crowd.events.Add(int64(len(batch.Events)))
			if !yield(batch, err) {
				return
			}
		}
	}
}

// costs runs a scenario with n clients, and returns its costs per client.
func costs(t *testing.T, n int, scenario func(c *crowd, n int)) (perClient map[string]float64) {
	synctest.Test(t, func(t *testing.T) {
		c := &crowd{T: t, store: kvtest.NewModel(kv.Limits{})}
		scenario(c, n)
		share := func(total *atomic.Int64) float64 { return float64(total.Load()) / float64(n) }
		perClient = map[string]float64{
			"requests": share(&c.requests), "writes": share(&c.writes), "keys": share(&c.keys), "watches": share(&c.watches),
			"events": share(&c.events),
		}
		time.Sleep(coord.DefaultTTL) // idle leases end
	})
	t.Logf("%d clients: %v", n, perClient)
	return perClient
}

// passLock counts what the waiters of a lock need from the release of an exclusive holder on.
func passLock(opts ...coord.Option) func(*crowd, int) {
	return func(c *crowd, n int) {
		first, err := coord.Acquire(c.Context(), c.client(), "l")
		c.check(err)
		wait := c.together(n, func(s kv.Store) {
			c.check(coord.Do(c.Context(), s, "l", func(context.Context) error { time.Sleep(10 * time.Millisecond); return nil }, opts...))
		})
		c.restart()
		c.check(first.Release(c.Context()))
		wait()
	}
}

func passLeadership(c *crowd, n int) {
	c.together(n, func(s kv.Store) {
		e := coord.NewElection(s, "e")
		_, err := e.Campaign(c.Context(), "value")
		c.check(errors.Join(err, e.Resign(c.Context())))
	})()
}

func observeLeader(c *crowd, n int) {
	e := coord.NewElection(c.client(), "e")
	_, err := e.Campaign(c.Context(), "old")
	c.check(err)
	wait := c.together(n, func(s kv.Store) {
		for leader, err := range coord.NewElection(s, "e").Observe(c.Context()) {
			if err != nil || leader.Value == "new" {
				c.check(err)
				return
			}
		}
	})
	c.restart()
	c.check(e.Proclaim(c.Context(), "new"))
	wait()
	c.check(e.Resign(c.Context()))
}

func passBarrier(c *crowd, n int) {
	b := coord.NewBarrier(c.client(), "b")
	c.check(b.Hold(c.Context()))
	wait := c.together(n, func(s kv.Store) { c.check(coord.NewBarrier(s, "b").Wait(c.Context())) })
	time.Sleep(time.Second)
	c.check(b.Release(c.Context()))
	wait()
}

// passDoubleBarrier lets the participants arrive within a time, and leave in the same order.
func passDoubleBarrier(arrivals time.Duration, groupSize func(n int) int) func(*crowd, int) {
	return func(c *crowd, n int) {
		c.together(n, func(s kv.Store) {
			delay := rand.N(arrivals)
			b := coord.NewDoubleBarrier(s, "b", groupSize(n))
			time.Sleep(delay)
			_, err := b.Enter(c.Context())
			time.Sleep(time.Second + delay)
			c.check(errors.Join(err, b.Leave(c.Context())))
		})()
	}
}

func TestCostsOfWaitersDoNotGrow(t *testing.T) {
	all := func(n int) int { return n }
	for name, scenario := range map[string]func(*crowd, int){
		"exclusive lock":                passLock(),
		"shared lock":                   passLock(coord.Shared()),
		"slots":                         passLock(coord.Slots(3)),
		"candidates":                    passLeadership,
		"observers":                     observeLeader,
		"barrier":                       passBarrier,
		"double barrier":                passDoubleBarrier(10*time.Second, all),
		"double barrier, all at once":   passDoubleBarrier(1, all),
		"double barrier, groups of two": passDoubleBarrier(time.Second, func(int) int { return 2 }),
	} {
		t.Run(name, func(t *testing.T) {
			const runs = 5 // the costs of few clients vary with their random order
			few := map[string]float64{}
			for range runs {
				for unit, cost := range costs(t, 20, scenario) {
					few[unit] += cost / runs
				}
			}
			many := costs(t, 200, scenario)
			const rare = 0.1 // few clients often avoid a race that costs one in ten of them a request
			for _, unit := range []string{"requests", "writes", "keys", "watches"} {
				if many[unit] > 2*max(few[unit], rare) {
					t.Errorf("%s per client: %.2f with 20 clients, but %.2f with 200", unit, few[unit], many[unit])
				}
			}
		})
	}
}

func addJobs(c *crowd, n int) {
	q := coord.NewQueue(c.store, "q")
	for i := range n {
		_, err := q.Add(c.Context(), []byte(strconv.Itoa(i)))
		c.check(err)
		time.Sleep(time.Microsecond)
	}
}

func TestWritesPerJobDoNotGrow(t *testing.T) {
	const jobsPerWorker = 6
	backlog := func(c *crowd, n int) {
		addJobs(c, n*jobsPerWorker)
		c.together(n, func(s kv.Store) {
			q := coord.NewQueue(s, "q")
			for range jobsPerWorker {
				j, err := q.Next(c.Context())
				if err != nil {
					c.Error(err)
					return
				}
				time.Sleep(50 * time.Millisecond)
				c.check(j.Done(c.Context()))
			}
		})()
	}
	few, many := costs(t, 10, backlog)["writes"]/jobsPerWorker, costs(t, 100, backlog)["writes"]/jobsPerWorker
	if many > 4 || many > 2*few {
		t.Errorf("writes per job: %.1f with 10 workers, and %.1f with 100; want at most 4, and at most twice as many", few, many)
	}
}

// The simultaneous claims of one process take the oldest jobs with one write each. Those for which
// no job remains write nothing.
func TestSharedClaimsDoNotCompete(t *testing.T) {
	for _, jobs := range []int{1, 400} {
		const workers = 200
		want := min(jobs, workers)
		perWorker := costs(t, workers, func(c *crowd, n int) {
			addJobs(c, jobs)
			var shared coord.SharedClaims
			var claimed atomic.Int64
			c.together(n, func(s kv.Store) {
				lease, err := s.Grant(c.Context(), kv.Grant{TTL: time.Hour})
				c.check(err)
				j, err := coord.Proxy{Store: s, Lease: lease.ID, Claims: &shared}.Claim(c.Context(), "q")
				c.check(err)
				if j == nil {
					return
				}
				claimed.Add(1)
				if position, _ := strconv.Atoi(string(j.Data)); position >= want {
					c.Errorf("a worker has job %d, although an older one is free", position)
				}
			})()
			if claimed.Load() != int64(want) {
				c.Errorf("%d jobs are claimed, want %d", claimed.Load(), want)
			}
		})
		if writes := perWorker["writes"] * workers; writes > float64(want) {
			t.Errorf("%v writes for %d jobs", writes, want)
		}
	}
}

func TestOrderReturnsAfterCompetition(t *testing.T) {
	const workers, rest = 20, 30
	costs(t, workers, func(c *crowd, n int) {
		addJobs(c, workers+rest)
		var last atomic.Pointer[coord.Queue]
		c.together(n, func(s kv.Store) {
			q := coord.NewQueue(s, "q")
			j, err := q.Next(c.Context())
			if err == nil {
				err = j.Done(c.Context())
			}
			c.check(err)
			last.Store(q) // it has lost the most claims
		})()
		previous := -1
		for range rest {
			j, err := last.Load().Next(c.Context())
			if err != nil {
				c.Fatal(err)
			}
			position, _ := strconv.Atoi(string(j.Data))
			if position < previous {
				c.Errorf("the only worker has received job %d after job %d", position, previous)
			}
			previous = position
			c.check(j.Done(c.Context()))
		}
	})
}
