package coord

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/kv"
)

// faultyStore counts renewals, and can lose the responses of requests.
type faultyStore struct {
	kv.Store

	mu       sync.Mutex
	renewals map[time.Time]int // by time
	grants   int
	lose     int // number of responses to lose
	dead     bool
}

// with calls do while no request of the store runs.
func (f *faultyStore) with(do func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	do()
}

// after returns the error of a request whose result is err.
func (f *faultyStore) after(err error) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.lose > 0 && err == nil {
		f.lose--
		return kv.ErrTimeout
	}
	return err
}

func (f *faultyStore) crashed() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.dead
}

func (f *faultyStore) Grant(ctx context.Context, g kv.Grant) (kv.LeaseResult, error) {
	f.mu.Lock()
	f.grants++
	f.mu.Unlock()
	res, err := f.Store.Grant(ctx, g)
	return res, f.after(err)
}

func (f *faultyStore) KeepAlive(ctx context.Context, id kv.LeaseID) (kv.LeaseResult, error) {
	if f.crashed() {
		return kv.LeaseResult{}, kv.ErrNoLeader
	}
	f.mu.Lock()
	f.renewals[time.Now()]++
	f.mu.Unlock()
	return f.Store.KeepAlive(ctx, id)
}

func (f *faultyStore) Txn(ctx context.Context, t kv.Txn) (kv.TxnResult, error) {
	if f.crashed() {
		return kv.TxnResult{}, kv.ErrNoLeader
	}
	res, err := f.Store.Txn(ctx, t)
	return res, f.after(err)
}

// onFaultyStore runs a test with a store that can lose responses.
func onFaultyStore(t *testing.T, test func(t *testing.T, f *faultyStore)) {
	onCluster(t, 1, func(t *testing.T, c *concordtest.Cluster) {
		test(t, &faultyStore{Store: c.Node(0), renewals: map[time.Time]int{}})
	})
}

// The locks of a process share one lease, and locks with the same name use different leases. All
// leases are renewed at the same time, once per third of the TTL.
func TestLeasesAreRenewedTogether(t *testing.T) {
	onFaultyStore(t, func(t *testing.T, f *faultyStore) {
		var locks []*Lock
		for i := range 50 {
			locks = append(locks, mustAcquire(t, f, fmt.Sprint("l", i)))
			time.Sleep(10 * time.Millisecond)
		}
		for range 9 {
			locks = append(locks, mustAcquire(t, f, "shared", Shared()))
			time.Sleep(100 * time.Millisecond)
		}
		time.Sleep(DefaultTTL)
		f.with(func() { clear(f.renewals) })
		time.Sleep(3 * DefaultTTL)
		f.with(func() {
			if f.grants != 9 {
				t.Errorf("%d leases for 50 locks with different names and 9 with the same name, want 9", f.grants)
			}
			if n := len(f.renewals); n < 9 || n > 10 {
				t.Errorf("renewals at %d times within 3 TTLs, want 9", n)
			}
			for at, n := range f.renewals {
				if n != 9 {
					t.Errorf("%d leases were renewed at %v, want 9", n, at)
				}
			}
		})
		for _, l := range locks {
			mustRelease(t, l)
		}
		time.Sleep(DefaultTTL)
		keepers.mu.Lock()
		defer keepers.mu.Unlock()
		if k := keepers.byStore[f]; k != nil {
			t.Errorf("%d leases remain after the last release", len(k.leases))
		}
	})
}

// If responses are lost, the client holds the lock or no key remains.
func TestLostResponses(t *testing.T) {
	for lost := range 6 {
		onFaultyStore(t, func(t *testing.T, f *faultyStore) {
			f.with(func() { f.lose = lost })
			l := mustAcquire(t, f, "deploy")
			f.with(func() { f.lose = lost })
			mustRelease(t, l)
			f.with(func() { f.lose = 1 << 20 })
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			if _, err := Acquire(ctx, f, "deploy"); err == nil {
				t.Error("Acquire succeeded although all responses were lost")
			}
			f.with(func() { f.lose = 0 })
			start := time.Now()
			mustRelease(t, mustAcquire(t, f, "deploy"))
			if took := time.Since(start); took > DefaultTTL/2 {
				t.Errorf("the lock was free after %v", took)
			}
		})
	}
}

// After the crash of a holder, the next client receives the lock within the TTL and 100 ms. After a
// clean release, it receives the lock immediately.
func TestHandOver(t *testing.T) {
	onFaultyStore(t, func(t *testing.T, f *faultyStore) {
		crashed := mustAcquire(t, f, "deploy")
		time.Sleep(DefaultTTL / 2)
		next, last := startWaiter(t.Context(), f.Store, "deploy"), startWaiter(t.Context(), f.Store, "deploy")
		f.with(func() { f.dead = true })
		start := time.Now()
		l := next.get(t)
		if took := time.Since(start); took > DefaultTTL+100*time.Millisecond {
			t.Errorf("hand-over after a crash took %v", took)
		}
		if crashed.Context().Err() == nil {
			t.Error("two clients hold the lock")
		}
		start = time.Now()
		mustRelease(t, l)
		mustRelease(t, last.get(t))
		if took := time.Since(start); took > 10*time.Millisecond {
			t.Errorf("hand-over after a release took %v", took)
		}
	})
}

func TestLease(t *testing.T) {
	onCluster(t, 1, func(t *testing.T, c *concordtest.Cluster) {
		s := c.Node(0)
		l, err := NewLease(t.Context(), s, time.Second)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := kv.Put(t.Context(), s, "k", "v", kv.WithLease(l.ID())); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		if left := time.Until(l.Deadline()); l.Context().Err() != nil || left <= 0 || !l.Deadline().Before(l.Expires()) {
			t.Errorf("after a minute: %v before the deadline, cause %v", left, context.Cause(l.Context()))
		}
		first := mustAcquire(t, s, "deploy", WithLeaseOf(l))
		if _, err := Acquire(t.Context(), s, "deploy", WithLeaseOf(l)); kv.CodeOf(err) != kv.Exists {
			t.Errorf("second lock with the same name and lease: %v", err)
		}
		if err := l.Close(t.Context()); err != nil {
			t.Error(err)
		}
		wantError(t, "lock of a closed lease", context.Cause(first.Context()), ErrReleased)
		mustRelease(t, first)
		if k, err := s.Get(t.Context(), "k", kv.Strong); err == nil {
			t.Errorf("key %s exists after the end of its lease", k.Key)
		}
		synctest.Wait()
	})
}

// lateStore returns a timeout for the first put of the key late, and executes it later.
type lateStore struct {
	*faultyStore
	late    string
	execute func() error // executes the delayed put
}

func (s *lateStore) Txn(ctx context.Context, t kv.Txn) (kv.TxnResult, error) {
	if s.execute == nil && strings.HasPrefix(string(t.Compare[0].Key), s.late+"/") {
		s.execute = func() error {
			_, err := s.Store.Txn(context.WithoutCancel(ctx), t)
			return err
		}
		return kv.TxnResult{}, kv.ErrTimeout
	}
	return s.faultyStore.Txn(ctx, t)
}

// A put that the store executes only after the release of the lock does not block the lock, also if
// other locks of the process still use the lease.
func TestPutAfterRelease(t *testing.T) {
	onFaultyStore(t, func(t *testing.T, f *faultyStore) {
		s := &lateStore{faultyStore: f, late: "deploy"}
		other := mustAcquire(t, s, "other")
		mustRelease(t, mustAcquire(t, s, "deploy"))
		if err := s.execute(); err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), DefaultTTL/2)
		defer cancel()
		if l, err := Acquire(ctx, f.Store, "deploy"); err != nil {
			t.Errorf("the lock was not free after %v: %v", DefaultTTL/2, err)
		} else {
			mustRelease(t, l)
		}
		next := mustAcquire(t, s, "next")
		if next.Lease() == other.Lease() {
			t.Error("a new lock uses a lease with a pending put")
		}
		mustRelease(t, other)
		if other.Lease().Context().Err() == nil {
			t.Error("the lease with the pending put remains after the release of its last lock")
		}
		mustRelease(t, next)
	})
}

func TestIdleLeaseIsRevoked(t *testing.T) {
	onCluster(t, 1, func(t *testing.T, c *concordtest.Cluster) {
		ctx, s := t.Context(), c.Node(0)
		held := mustAcquire(t, s, "held", TTL(time.Minute))
		for _, end := range []func(){func() { time.Sleep(DefaultTTL / 2) }, func() { CloseIdleLeases(ctx, s) }} {
			wantError(t, "release", mustAcquire(t, s, "idle").Release(ctx), nil)
			end()
			if all, err := s.Leases(ctx); err != nil || len(all.IDs) != 1 || all.IDs[0] != held.Lease().ID() {
				t.Errorf("leases %v (%v), want only %v", all.IDs, err, held.Lease().ID())
			}
		}
		wantError(t, "release", held.Release(ctx), nil)
	})
}

// A machine resumes without a connection to the cluster. Its timers have stopped, but the TTL in
// the store has not.
func TestDeadlineIncludesSuspension(t *testing.T) {
	var suspended atomic.Int64
	original := suspendedTime
	suspendedTime = func() time.Duration { return time.Duration(suspended.Load()) }
	defer func() { suspendedTime = original }()
	onFaultyStore(t, func(t *testing.T, f *faultyStore) {
		l := mustAcquire(t, f, "deploy")
		defer func() { _ = l.Release(t.Context()) }()
		suspended.Add(int64(DefaultTTL / 2))
		time.Sleep(2 * DefaultTTL)
		wantError(t, "after a short suspension", context.Cause(l.Context()), nil)

		f.with(func() { f.dead = true })
		suspended.Add(int64(DefaultTTL))
		if left := time.Until(l.Lease().Expires()); left > 0 {
			t.Errorf("after a suspension for the whole TTL, the lease expires in %v", left)
		}
		time.Sleep(resumeCheck)
		synctest.Wait()
		wantError(t, "after a long suspension", context.Cause(l.Context()), ErrLost)
	})
}
