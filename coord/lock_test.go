package coord

import (
	"context"
	"errors"
	"iter"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest"
)

func TestLockExcludes(t *testing.T) {
	onCluster(t, 1, func(t *testing.T, c *concordtest.Cluster) {
		s := c.Node(0)
		first := mustAcquire(t, s, "deploy")
		_, err := Acquire(t.Context(), s, "deploy", Try())
		wantError(t, "second client with Try", err, ErrHeld)
		other := mustAcquire(t, s, "deploy/web", Try()) // a lock of its own
		second := startWaiter(t.Context(), s, "deploy")
		if !second.waiting() {
			t.Fatal("two clients hold the lock")
		}
		mustRelease(t, first)
		wantError(t, "context of the released lock", context.Cause(first.Context()), ErrReleased)
		if lock := second.get(t); lock.Token() <= first.Token() {
			t.Errorf("fencing token %d after %d, want a higher one", lock.Token(), first.Token())
		}
		third := mustAcquire(t, s, "deploy/web/1", Try())
		mustRelease(t, second.lock)
		mustRelease(t, mustAcquire(t, s, "deploy", Try())) // the keys of other locks do not block
		mustRelease(t, other)
		mustRelease(t, third)
		if all, err := List(t.Context(), s, ""); err != nil || len(all) != 0 {
			t.Errorf("keys after the last release: %v, error %v", all, err)
		}
	})
}

// TestModes checks which clients hold a lock. Each client is exclusive (x), shared (s) or uses a
// number of slots. A client that must wait has the suffix "-".
func TestModes(t *testing.T) {
	onCluster(t, 1, func(t *testing.T, c *concordtest.Cluster) {
		modes := map[byte]Option{'x': Slots(1), 's': Shared(), '2': Slots(2), '3': Slots(3)}
		for _, queue := range [][]string{
			{"x", "x-", "x-"},
			{"s", "s", "s", "x-", "s-"},
			{"x", "s-", "s-"},
			{"3", "3", "3", "3-"},
			{"3", "3", "2-", "3-"}, // the lower number applies to all clients that come later
			{"2", "3", "3-"},
			{"3", "s", "s", "s-"},
			{"s", "2", "2-", "x-", "s-"},
		} {
			var clients []*waiter
			for _, q := range queue {
				w := startWaiter(t.Context(), c.Node(0), "modes", modes[q[0]])
				clients = append(clients, w)
				if w.waiting() != (len(q) == 2) {
					t.Errorf("%v: client %d (%s) waits = %v", queue, len(clients), q, w.waiting())
				}
			}
			// Release in order. Every client must hold the lock when the clients before it have
			// released it.
			for _, w := range clients {
				mustRelease(t, w.get(t))
			}
		}
	})
}

// When a holder with few slots releases the lock, all clients that waited only for it continue.
func TestSlotsIncrease(t *testing.T) {
	onCluster(t, 1, func(t *testing.T, c *concordtest.Cluster) {
		s := c.Node(0)
		first, second := mustAcquire(t, s, "l", Slots(3)), mustAcquire(t, s, "l", Slots(2))
		var waiting []*waiter
		for range 2 {
			waiting = append(waiting, startWaiter(t.Context(), s, "l", Slots(3)))
		}
		mustRelease(t, second)
		for _, w := range waiting {
			w.get(t)
		}
		if last := startWaiter(t.Context(), s, "l", Slots(3)); !last.waiting() {
			t.Error("4 clients hold 3 slots")
		} else {
			mustRelease(t, first)
			waiting = append(waiting, last)
		}
		for _, w := range waiting {
			mustRelease(t, w.get(t))
		}
	})
}

// A client whose wait ends or fails leaves no key, and the next client continues.
func TestCanceledWait(t *testing.T) {
	onCluster(t, 1, func(t *testing.T, c *concordtest.Cluster) {
		s := c.Node(0)
		first := mustAcquire(t, s, "deploy")
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		second, third := startWaiter(ctx, s, "deploy"), startWaiter(t.Context(), s, "deploy")
		<-second.done
		wantError(t, "wait with a time limit", second.err, context.DeadlineExceeded)
		if !third.waiting() {
			t.Error("the third client holds the lock before the first one has released it")
		}
		mustRelease(t, first)
		mustRelease(t, third.get(t))
	})
}

// A waiting client returns at the next renewal if its lease was revoked. If only its key was
// deleted, it does not acquire the lock.
func TestWaiterLosesKey(t *testing.T) {
	onCluster(t, 1, func(t *testing.T, c *concordtest.Cluster) {
		s := c.Node(0)
		first := mustAcquire(t, s, "deploy")
		revoked, deleted := startWaiter(t.Context(), s, "deploy"), startWaiter(t.Context(), s, "deploy")
		all, err := List(t.Context(), s, "deploy")
		if err != nil || len(all) != 3 || all[0].Held != true || all[1].Held {
			t.Fatalf("List returned %+v, error %v; want a holder and two waiting clients", all, err)
		}
		start := time.Now()
		if _, err := s.Revoke(t.Context(), all[1].Lease); err != nil {
			t.Fatal(err)
		}
		if _, err := s.Delete(t.Context(), all[2].Key); err != nil {
			t.Fatal(err)
		}
		<-revoked.done
		wantError(t, "client with a revoked lease", revoked.err, ErrLost)
		if took := time.Since(start); took > DefaultTTL/3 {
			t.Errorf("the client returned after %v, want at most a third of the TTL", took)
		}
		mustRelease(t, first)
		<-deleted.done
		wantError(t, "client with a deleted key", deleted.err, ErrLost)
	})
}

// A lock survives the loss of the leader, and its lease is renewed for longer than the TTL.
func TestLockSurvivesLeader(t *testing.T) {
	onCluster(t, 3, func(t *testing.T, c *concordtest.Cluster) {
		leader := c.Leader()
		s := c.Node((leader + 1) % 3)
		l := mustAcquire(t, s, "deploy")
		c.Kill(leader)
		time.Sleep(3 * DefaultTTL)
		if err := l.Context().Err(); err != nil {
			t.Fatalf("the lock is lost: %v", context.Cause(l.Context()))
		}
		mustRelease(t, l)
	})
}

// The context of a partitioned holder ends before another client can acquire the lock.
func TestPartitionedHolder(t *testing.T) {
	onCluster(t, 3, func(t *testing.T, c *concordtest.Cluster) {
		leader := c.Leader()
		l := mustAcquire(t, c.Node(leader), "deploy")
		waiting := startWaiter(t.Context(), c.Node(leader), "deploy") // must not wait without end
		c.Partition([]int{leader})
		start := time.Now()
		next := mustAcquire(t, c.Node((leader+1)%3), "deploy")
		if l.Context().Err() == nil {
			t.Error("two clients hold the lock")
		}
		wantError(t, "partitioned holder", context.Cause(l.Context()), ErrLost)
		if took := time.Since(start); took > DefaultTTL+5*time.Second {
			t.Errorf("the lock was free after %v", took)
		}
		<-waiting.done
		wantError(t, "partitioned waiter", waiting.err, ErrLost)
		_, err := kv.Put(t.Context(), Fenced(c.Node((leader+1)%3), l), "k", "v")
		wantError(t, "write of the old holder", err, ErrLost)
		mustRelease(t, next)
		c.Heal()
		c.WaitReady()
	})
}

func TestDo(t *testing.T) {
	onCluster(t, 1, func(t *testing.T, c *concordtest.Cluster) {
		s := c.Node(0)
		failure := errors.New("work failed")
		err := Do(t.Context(), s, "deploy", func(ctx context.Context) error {
			_, err := kv.Put(ctx, Fenced(s, FromContext(ctx)), "version", "2")
			return errors.Join(err, failure)
		})
		wantError(t, "Do", err, failure)
		err = Do(t.Context(), s, "deploy", func(ctx context.Context) error {
			if err := Break(ctx, s, "deploy"); err != nil {
				t.Error(err)
			}
			_, err := kv.Put(ctx, Fenced(s, FromContext(ctx)), "version", "3")
			wantError(t, "fenced write without the lock", err, ErrLost)
			<-ctx.Done()
			return ctx.Err()
		})
		wantError(t, "Do after Break", err, ErrLost)
		if k, err := s.Get(t.Context(), "version", kv.Strong); err != nil || string(k.Value) != "2" {
			t.Errorf("version %q, error %v; want 2", k.Value, err)
		}
		wantError(t, "Break of a free lock", Break(t.Context(), s, "deploy"), ErrNotHeld)
		synctest.Wait()
	})
}

func TestInvalidOptions(t *testing.T) {
	for _, opts := range [][]Option{{Slots(0)}, {Slots(-1)}, {TTL(-time.Second)}, {Info(func() {})}} {
		if _, err := Acquire(t.Context(), nil, "l", opts...); kv.CodeOf(err) != kv.InvalidArgument {
			t.Errorf("got error %v, want an invalid argument", err)
		}
	}
	if err := Do(t.Context(), nil, "", nil); kv.CodeOf(err) != kv.InvalidArgument {
		t.Errorf("empty name: got error %v, want an invalid argument", err)
	}
}

// Break does not release the lock of the next client if the holder releases the lock at the same
// time.
func TestBreakOnlyHolders(t *testing.T) {
	onCluster(t, 1, func(t *testing.T, c *concordtest.Cluster) {
		first := mustAcquire(t, c.Node(0), "deploy")
		next := startWaiter(t.Context(), c.Node(0), "deploy")
		s := &hookStore{Store: c.Node(0), before: func(*kv.Txn) { mustRelease(t, first) }}
		if err := Break(t.Context(), s, "deploy"); err != nil {
			t.Error(err)
		}
		l := next.get(t)
		time.Sleep(time.Second) // the holder watches its key now
		if err := context.Cause(l.Context()); err != nil {
			t.Errorf("the next client lost the lock: %v", err)
		}
		mustRelease(t, l)
	})
}

// After a shared lease was revoked, new locks use another lease.
func TestRevokedSharedLease(t *testing.T) {
	onCluster(t, 1, func(t *testing.T, c *concordtest.Cluster) {
		s := c.Node(0)
		first := mustAcquire(t, s, "a")
		if _, err := s.Revoke(t.Context(), first.Lease().ID()); err != nil {
			t.Fatal(err)
		}
		mustRelease(t, mustAcquire(t, s, "b"))
		synctest.Wait()
		wantError(t, "lock with the revoked lease", context.Cause(first.Context()), ErrLost)
		mustRelease(t, first)
	})
}

// byValue is a store whose type is comparable, although it can contain a store that is not.
type byValue struct{ kv.Store }

func TestStoreThatIsNotComparable(t *testing.T) {
	onCluster(t, 1, func(t *testing.T, c *concordtest.Cluster) {
		outer := mustAcquire(t, c.Node(0), "outer")
		mustRelease(t, mustAcquire(t, byValue{Fenced(c.Node(0), outer)}, "inner"))
		mustRelease(t, outer)
	})
}

func TestLeaseOfLockIsShared(t *testing.T) {
	onCluster(t, 1, func(t *testing.T, c *concordtest.Cluster) {
		s := c.Node(0)
		own, err := NewLease(t.Context(), s, 0)
		wantError(t, "NewLease", err, nil)
		a, b, separate := mustAcquire(t, s, "a"), mustAcquire(t, s, "b"), mustAcquire(t, s, "c", WithLeaseOf(own))
		wantError(t, "Close", a.Lease().Close(t.Context()), nil)
		time.Sleep(time.Second)
		wantError(t, "lock with the shared lease", context.Cause(b.Context()), ErrReleased)
		wantError(t, "lock with its own lease", context.Cause(separate.Context()), nil)
		for _, l := range []*Lock{a, b, separate} {
			mustRelease(t, l)
		}
		wantError(t, "Close", own.Close(t.Context()), nil)
	})
}

// failedRead fails the next range request after fail was set.
type failedRead struct {
	kv.Store
	fail atomic.Bool
}

func (s *failedRead) Range(ctx context.Context, r kv.Range) (kv.RangeResult, error) {
	if s.fail.Swap(false) {
		return kv.RangeResult{}, kv.ErrUnavailable
	}
	return s.Store.Range(ctx, r)
}

func TestWaiterRepeatsAFailedRead(t *testing.T) {
	onCluster(t, 1, func(t *testing.T, c *concordtest.Cluster) {
		first := mustAcquire(t, c.Node(0), "deploy")
		s := &failedRead{Store: c.Node(0)}
		second := startWaiter(t.Context(), s, "deploy")
		if !second.waiting() {
			t.Fatal("two clients hold the lock")
		}
		s.fail.Store(true)
		mustRelease(t, first)
		time.Sleep(5 * time.Second)
		if s.fail.Load() {
			t.Fatal("the waiter has not read the queue")
		}
		if second.waiting() {
			t.Fatal("the waiter has not acquired the free lock")
		}
		mustRelease(t, second.get(t))
	})
}

// replacedStore sends reads and watches to the store that has replaced its cluster.
type replacedStore struct {
	kv.Store
	current atomic.Pointer[kv.Store]
}

func (s *replacedStore) Range(ctx context.Context, r kv.Range) (kv.RangeResult, error) {
	return (*s.current.Load()).Range(ctx, r)
}

func (s *replacedStore) Watch(ctx context.Context, w kv.WatchRequest) iter.Seq2[kv.WatchBatch, error] {
	return (*s.current.Load()).Watch(ctx, w)
}

func TestLockIsLostIfClusterIsReplacedBeforeItsWatch(t *testing.T) {
	onCluster(t, 1, func(t *testing.T, c *concordtest.Cluster) {
		s := &replacedStore{Store: c.Node(0)}
		s.current.Store(&s.Store)
		l := mustAcquire(t, s, "deploy", TTL(time.Hour))
		defer func() { _ = l.Release(t.Context()) }()
		s.current.Store(new(kv.Store(kvtest.NewModel(kv.Limits{}))))
		time.Sleep(2 * guardDelay)
		wantError(t, "the context of the lock", context.Cause(l.Context()), ErrLost)
	})
}
