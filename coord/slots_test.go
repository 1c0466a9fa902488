package coord_test

import (
	"context"
	"errors"
	"math"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord/coord"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest"
	"github.com/concord-kv/concord/test/harness/need"
)

const sharedLimit = math.MaxInt

// contender is a client in the queue of the lock "l".
type contender struct {
	lease kv.LeaseID
	limit int
	// isAbsent is true if the client only has a key, like one that has crashed.
	isAbsent bool
	holds    atomic.Bool
	stop     func()
}

// lockModel applies random operations to a lock, and knows which clients must hold it.
type lockModel struct {
	*crowd
	seed   uint64
	random *rand.Rand
	places coord.PlaceCache
	limits []int // from which new clients choose
	// leaseStep is the difference between two lease IDs, which determine the order of the keys. 0
	// means random IDs.
	leaseStep kv.LeaseID
	lastLease kv.LeaseID
	unused    []kv.LeaseID // of clients that have left

	queue []*contender
}

// holders returns the number of clients at the start of the queue that hold the lock.
func (m *lockModel) holders() int {
	lowest := sharedLimit
	for i, c := range m.queue {
		lowest = min(lowest, c.limit)
		if i >= lowest {
			return i
		}
	}
	return len(m.queue)
}

// nextLease returns a lease without a key. A used one creates a deleted key again.
func (m *lockModel) nextLease() kv.LeaseID {
	if last := len(m.unused) - 1; last >= 0 && m.random.IntN(4) == 0 {
		lease := m.unused[last]
		m.unused = m.unused[:last]
		return lease
	}
	m.lastLease += m.leaseStep
	if m.leaseStep == 0 {
		m.lastLease = kv.LeaseID(m.random.Int64())
	}
	_, err := m.store.Grant(m.Context(), kv.Grant{ID: m.lastLease, TTL: time.Hour})
	m.check(err)
	return m.lastLease
}

// enqueue creates the key of a client, which then does not wait.
func (m *lockModel) enqueue(name string, lease kv.LeaseID, option coord.Option) {
	_, err := coord.Proxy{Store: m.store, Lease: lease, Wait: 1}.Acquire(m.Context(), name, option)
	if !errors.Is(err, coord.ErrHeld) {
		m.check(err)
	}
}

// withoutRevocations is a store whose leases outlast [coord.Lease.Close], so that only the model
// deletes keys.
type withoutRevocations struct{ kv.Store }

func (withoutRevocations) Revoke(context.Context, kv.LeaseID) (kv.Header, error) {
	return kv.Header{}, nil
}

// join adds a client of a random kind. Its first requests overlap with the next operations.
func (m *lockModel) join() {
	c := &contender{limit: m.limits[m.random.IntN(len(m.limits))]}
	option := coord.Slots(c.limit)
	if c.limit == sharedLimit {
		option = coord.Shared()
	}
	if m.random.IntN(4) == 0 {
		m.joinDirectly(c, option)
	} else {
		m.joinThroughProxy(c, option)
	}
	m.queue = append(m.queue, c)
}

func (m *lockModel) joinDirectly(c *contender, option coord.Option) {
	s := withoutRevocations{m.client()}
	lease, err := coord.NewLease(m.Context(), s, time.Hour)
	if err != nil {
		m.Fatal(err)
	}
	c.lease = lease.ID()
	m.enqueue("l", c.lease, option)
	var running sync.WaitGroup
	running.Go(func() {
		l, err := coord.Acquire(m.Context(), s, "l", option, coord.WithLeaseOf(lease))
		c.holds.Store(err == nil)
		if err == nil {
			<-l.Context().Done()
			m.check(l.Release(m.Context()))
		} else if lease.Context().Err() == nil {
			m.Errorf("seed %d: %v", m.seed, err)
		}
	})
	c.stop = func() {
		m.check(lease.Close(m.Context()))
		running.Wait()
	}
}

func (m *lockModel) joinThroughProxy(c *contender, option coord.Option) {
	c.lease = m.nextLease()
	m.enqueue("l", c.lease, option)
	ctx, cancel := context.WithCancel(m.Context())
	var running sync.WaitGroup
	c.stop = func() {
		cancel()
		running.Wait()
	}
	c.isAbsent = m.random.IntN(3) == 0
	if c.isAbsent {
		return
	}
	proxy := coord.Proxy{Store: m.client(), Lease: c.lease, Wait: time.Hour, Places: &m.places}
	if m.random.IntN(4) == 0 {
		proxy.Wait = 500 * time.Millisecond // repeated waits use the cache
	}
	running.Go(func() { m.waitThroughProxy(ctx, c, proxy, option) })
}

func (m *lockModel) waitThroughProxy(ctx context.Context, c *contender, p coord.Proxy, option coord.Option) {
	_, err := p.Acquire(ctx, "l", option)
	for errors.Is(err, coord.ErrHeld) {
		_, err = p.Acquire(ctx, "l", option)
	}
	c.holds.Store(err == nil)
	if err != nil && ctx.Err() == nil {
		m.Errorf("seed %d: %v", m.seed, err)
	}
}

// leave deletes the keys of up to n clients in one revision.
func (m *lockModel) leave(n int) {
	onlyHolders := m.random.IntN(3) > 0
	var deletions []kv.Op
	for range min(n, len(m.queue)) {
		candidates := len(m.queue)
		if onlyHolders {
			candidates = m.holders()
		}
		i := m.random.IntN(candidates)
		c := m.queue[i]
		c.stop()
		if c.holds.Load() && i >= m.holders() {
			m.Errorf("seed %d: client %d holds the lock too early", m.seed, i)
		}
		m.queue = slices.Delete(m.queue, i, i+1)
		m.unused = append(m.unused, c.lease)
		deletions = append(deletions, kv.Op{Kind: kv.OpDelete, Key: []byte("l/" + strconv.FormatInt(int64(c.lease), 16))})
	}
	res, err := m.store.Txn(m.Context(), kv.Txn{Success: deletions})
	m.check(err)
	if len(deletions) > 0 && m.random.IntN(30) == 0 {
		_, err := m.store.(*kvtest.Model).Compact(m.Context(), res.Revision)
		m.check(err)
	}
}

// nest adds clients of another lock, whose keys lie between those of the lock "l".
func (m *lockModel) nest() {
	name := "l/" + strconv.FormatInt(int64(m.lastLease), 16)
	for range m.random.IntN(50) {
		lease, err := m.store.Grant(m.Context(), kv.Grant{TTL: time.Hour})
		m.check(err)
		m.enqueue(name, lease.ID, coord.Slots(1))
	}
}

// compare waits until all requests have ended, and compares the clients with the model.
func (m *lockModel) compare() {
	time.Sleep(40 * time.Millisecond)
	holders := m.holders()
	for i, c := range m.queue {
		if got, want := c.holds.Load(), i < holders; got != want && !c.isAbsent {
			m.Errorf("seed %d: client %d with the limit %d holds the lock: %t, want %t", m.seed, i, c.limit, got, want)
		}
	}
}

// run lets the queue grow, change at a steady length, and drain.
func (m *lockModel) run() {
	const length = 70 // above the number of keys that a waiter for few slots watches
	for step := 0; !m.Failed() && (step < 2*length || len(m.queue) > 0); step++ {
		isGrowing := step < 2*length && len(m.queue) < length
		switch n := m.random.IntN(100); {
		case isGrowing && n == 0:
			m.nest()
		case isGrowing && n < 90:
			m.join()
		case n%10 == 0:
			m.leave(2 + m.random.IntN(10))
		default:
			m.leave(1)
		}
		if m.random.IntN(3) > 0 {
			m.compare()
		} else {
			time.Sleep(time.Duration(m.random.IntN(3000)) * time.Microsecond)
		}
	}
	for _, c := range m.queue {
		c.stop()
	}
}

// TestWaitersFollowTheModel checks that each waiter acquires the lock as soon as it may, and no
// earlier.
func TestWaitersFollowTheModel(t *testing.T) {
	for _, limits := range [][]int{{9}, {9, 14, 30, sharedLimit}, {1, 3, 10, 10, 12, 12, sharedLimit, sharedLimit}} {
		for _, leaseStep := range []kv.LeaseID{0, 1, -1} {
			synctest.Test(t, func(t *testing.T) {
				m := &lockModel{crowd: &crowd{T: t, store: kvtest.NewModel(kv.Limits{})}, seed: rand.Uint64()}
				m.random = rand.New(rand.NewPCG(m.seed, 0))
				m.limits = limits
				m.leaseStep = leaseStep
				m.lastLease = 0x80000
				m.run()
				if t.Failed() {
					t.Logf("limits %v, step of the lease IDs %d", limits, leaseStep)
				}
			})
		}
	}
}

// passSlots counts what the waiters of a full lock need until each has had its turn. One random
// holder releases the lock at a time.
func passSlots(slots int, leaseID func(client int) kv.LeaseID) func(*crowd, int) {
	return func(c *crowd, waiters int) {
		acquired := make(chan kv.LeaseID, slots+waiters)
		for i := range slots + waiters {
			if i == slots {
				c.restart()
			}
			lease, err := c.store.Grant(c.Context(), kv.Grant{ID: leaseID(i), TTL: time.Hour})
			c.check(err)
			go func() {
				_, err := coord.Proxy{Store: c.client(), Lease: lease.ID, Wait: time.Hour}.Acquire(c.Context(), "l", coord.Slots(slots))
				c.check(err)
				acquired <- lease.ID
			}()
			time.Sleep(20 * time.Millisecond)
		}
		var holders []kv.LeaseID
		for range slots + waiters {
			for len(acquired) > 0 {
				holders = append(holders, <-acquired)
			}
			i := rand.IntN(len(holders))
			_, err := c.store.Revoke(c.Context(), holders[i])
			holders = slices.Delete(holders, i, i+1)
			c.check(err)
			time.Sleep(20 * time.Millisecond)
		}
	}
}

func TestCostsOfWaitersDoNotGrowWithSlots(t *testing.T) {
	for name, leaseID := range map[string]func(int) kv.LeaseID{
		"random leases":     func(int) kv.LeaseID { return kv.LeaseID(rand.Int64()) },
		"ascending leases":  func(client int) kv.LeaseID { return kv.LeaseID(0x1000 + client) },
		"descending leases": func(client int) kv.LeaseID { return kv.LeaseID(0x2000 - client) },
	} {
		t.Run(name, func(t *testing.T) {
			if name != "random leases" {
				need.Long(t)
			}
			for slots, waiters := range map[int]int{10: 300, 100: 100} {
				got := costs(t, waiters, passSlots(slots, leaseID))
				if got["watches"] > 5 || got["requests"] > 10 {
					t.Errorf("%d slots: got %v per waiter, want at most 5 watches and 10 requests", slots, got)
				}
				// If each release reached all waiters, the average one would receive more events.
				if waiters > slots && got["events"] > float64(waiters)/3 {
					t.Errorf("%d slots: got %v events for each of %d waiters", slots, got["events"], waiters)
				}
			}
		})
	}
}
