package coord

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"math/rand/v2"
	"os"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/need"
)

// holders checks that the holders of a lock are compatible at any time.
type holders struct {
	t    *testing.T
	seed uint64

	mu    sync.Mutex
	slots map[*Lock]int // by holder: the number of slots, 0 for shared locks
	last  kv.Revision   // highest token of an exclusive holder
	total int
	// workers contains the claim of the latest worker, by the ID of the job.
	workers map[string]*Lock
}

// enter records a holder and forgets the holders whose context has ended.
func (h *holders) enter(l *Lock, slots int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if l.Context().Err() != nil {
		return
	}
	h.total++
	h.slots[l] = slots
	maps.DeleteFunc(h.slots, func(other *Lock, _ int) bool { return other.Context().Err() != nil })
	for other, limit := range h.slots {
		// The limit of a client applies to the clients that were before it in the queue, and to
		// itself.
		before := 0
		for o := range h.slots {
			if o.Token() < other.Token() {
				before++
			}
		}
		if limit > 0 && before >= limit {
			h.t.Errorf("seed %d: lock %s with %d slots has %d other holders", h.seed, other.Key(), limit, before)
		}
	}
	if slots == 1 {
		if l.Token() <= h.last {
			h.t.Errorf("seed %d: token %d follows %d", h.seed, l.Token(), h.last)
		}
		h.last = l.Token()
	}
}

// enterJob records the worker of a job, and checks that the context of its previous worker has
// ended.
func (h *holders) enterJob(j *Job) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if j.Lock().Context().Err() != nil {
		return
	}
	if previous := h.workers[j.ID]; previous != nil && previous.Context().Err() == nil {
		h.t.Errorf("seed %d: job %s has two workers", h.seed, j.ID)
	}
	h.workers[j.ID] = j.Lock()
}

// leaveJob records that a worker has stopped. Its context lasts until the response to Done, which
// can be late.
func (h *holders) leaveJob(j *Job) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.workers[j.ID] == j.Lock() {
		h.workers[j.ID] = nil
	}
}

// hold keeps a lock for a random time. Nobody breaks a lock in this test, so its key may end only
// with its lease.
func (h *holders) hold(l *Lock, r *rand.Rand) {
	retry.Sleep(l.Context(), time.Duration(r.IntN(r.IntN(20_000)+1))*time.Millisecond)
	if lost := context.Cause(l.Context()); errors.Is(lost, errDeleted) && l.Lease().Context().Err() == nil {
		h.t.Errorf("seed %d: %s was deleted while its lease was valid", h.seed, l.Key())
	}
}

// failoverStore changes to the next member after a temporary error. Unlike with one embedded
// member, a request can therefore overtake an earlier one.
type failoverStore struct {
	kv.Store // for the methods that the test does not need
	cluster  *concordtest.Cluster
	member   atomic.Int64
}

// viaMember calls the current member of s. It waits at most one second, and repeats nothing.
func viaMember[R any](ctx context.Context, s *failoverStore, call func(context.Context, kv.Store) (R, error)) (R, error) {
	limited, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	i := s.member.Load()
	res, err := call(limited, s.cluster.Node(int(i)))
	return res, s.leaveAfter(i, err)
}

func (s *failoverStore) leaveAfter(member int64, err error) error {
	if errors.Is(err, kv.ErrClosed) { // the next member is open
		err = kv.ErrNoLeader
	}
	if retry.Temporary(err) {
		s.member.CompareAndSwap(member, (member+1)%3)
	}
	return err
}

func (s *failoverStore) Range(ctx context.Context, r kv.Range) (kv.RangeResult, error) {
	return viaMember(ctx, s, func(ctx context.Context, m kv.Store) (kv.RangeResult, error) { return m.Range(ctx, r) })
}

func (s *failoverStore) Txn(ctx context.Context, t kv.Txn) (kv.TxnResult, error) {
	return viaMember(ctx, s, func(ctx context.Context, m kv.Store) (kv.TxnResult, error) { return m.Txn(ctx, t) })
}

func (s *failoverStore) Grant(ctx context.Context, g kv.Grant) (kv.LeaseResult, error) {
	return viaMember(ctx, s, func(ctx context.Context, m kv.Store) (kv.LeaseResult, error) { return m.Grant(ctx, g) })
}

func (s *failoverStore) KeepAlive(ctx context.Context, id kv.LeaseID) (kv.LeaseResult, error) {
	return viaMember(ctx, s, func(ctx context.Context, m kv.Store) (kv.LeaseResult, error) { return m.KeepAlive(ctx, id) })
}

func (s *failoverStore) Revoke(ctx context.Context, id kv.LeaseID) (kv.Header, error) {
	return viaMember(ctx, s, func(ctx context.Context, m kv.Store) (kv.Header, error) { return m.Revoke(ctx, id) })
}

func (s *failoverStore) Watch(ctx context.Context, w kv.WatchRequest) iter.Seq2[kv.WatchBatch, error] {
	return func(yield func(kv.WatchBatch, error) bool) {
		i := s.member.Load()
		for batch, err := range s.cluster.Node(int(i)).Watch(ctx, w) {
			if !yield(batch, s.leaveAfter(i, err)) {
				return
			}
		}
	}
}

// TestNeverTwoHolders runs clients that lock, wait, work on jobs, fail and end at random, while
// members are partitioned and killed. Half of the clients change their member. COORD_SEEDS sets the
// number of runs.
func TestNeverTwoHolders(t *testing.T) {
	need.Long(t)
	runs, err := strconv.Atoi(os.Getenv("COORD_SEEDS"))
	if err != nil {
		runs = 3
	}
	for range runs {
		seed := rand.Uint64()
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			onCluster(t, 3, func(t *testing.T, c *concordtest.Cluster) { neverTwoHolders(t, c, seed) })
		})
	}
}

func neverTwoHolders(t *testing.T, c *concordtest.Cluster, seed uint64) {
	const clients, workers = 8, 4
	h := &holders{t: t, seed: seed, slots: map[*Lock]int{}, workers: map[string]*Lock{}}
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	var group sync.WaitGroup
	for i := range clients + workers {
		r := rand.New(rand.NewPCG(seed, uint64(i)))
		failover := &failoverStore{Store: c.Node(i % 3), cluster: c}
		failover.member.Store(int64(i % 3))
		group.Go(func() {
			for ctx.Err() == nil {
				var s kv.Store = failover
				if i%2 == 0 {
					s = c.Node(i % 3)
				}
				if i < clients {
					h.client(ctx, s, r)
				} else {
					h.worker(ctx, s, r)
				}
			}
		})
	}
	r := rand.New(rand.NewPCG(seed, clients+workers))
	for ctx.Err() == nil {
		retry.Sleep(ctx, time.Duration(r.IntN(8))*time.Second)
		switch i := r.IntN(3); r.IntN(3) {
		case 0:
			c.Partition([]int{i})
			retry.Sleep(ctx, time.Duration(r.IntN(16))*time.Second)
			c.Heal()
		case 1:
			c.Kill(i)
			retry.Sleep(ctx, time.Duration(r.IntN(4))*time.Second)
			c.Restart(i)
		}
		c.WaitReady()
	}
	group.Wait()
	if h.total < clients || len(h.workers) == 0 {
		t.Errorf("seed %d: only %d locks were acquired, and %d jobs were claimed", seed, h.total, len(h.workers))
	}
}

// client acquires a lock with a random mode, holds it for a random time, and releases it.
func (h *holders) client(ctx context.Context, s kv.Store, r *rand.Rand) {
	slots := []int{1, 1, 0, 2, 3}[r.IntN(5)]
	opts := []Option{TTL(5 * time.Second), Slots(max(1, slots))}
	if slots == 0 {
		opts = append(opts, Shared())
	}
	if r.IntN(4) == 0 {
		opts = append(opts, Try())
	}
	wait, cancel := context.WithTimeout(ctx, time.Duration(r.IntN(20_000))*time.Millisecond)
	defer cancel()
	l, err := Acquire(wait, s, "l", opts...)
	if err != nil {
		if wait.Err() == nil && !errors.Is(err, ErrHeld) && !errors.Is(err, ErrLost) && !retry.Temporary(err) && !errors.Is(err, kv.ErrClosed) {
			h.t.Errorf("seed %d: acquire: %v", h.seed, err)
		}
		retry.Sleep(ctx, 100*time.Millisecond)
		return
	}
	h.enter(l, slots)
	h.hold(l, r)
	_ = l.Release(ctx) // fails if the member is partitioned
}

// worker claims a job, holds it for a random time, and finishes or returns it. Jobs are rare, so
// that the workers compete.
func (h *holders) worker(ctx context.Context, s kv.Store, r *rand.Rand) {
	q := NewQueue(s, "q", TTL(10*time.Second))
	if r.IntN(2) == 0 {
		_, _ = q.Add(ctx, nil) // fails if the member is partitioned
	}
	wait, cancel := context.WithTimeout(ctx, time.Duration(r.IntN(20_000))*time.Millisecond)
	defer cancel()
	j, err := q.Next(wait)
	if err != nil {
		retry.Sleep(ctx, 100*time.Millisecond)
		return
	}
	h.enterJob(j)
	h.hold(j.Lock(), r)
	if r.IntN(2) == 0 {
		h.leaveJob(j)
		_ = j.Done(ctx)
	} else {
		_ = j.Return(ctx)
	}
}
