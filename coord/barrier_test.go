package coord

import (
	"context"
	"errors"
	"math"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/kv"
)

func TestBarrier(t *testing.T) {
	onCluster(t, 1, func(t *testing.T, c *concordtest.Cluster) {
		b := NewBarrier(c.Node(0), "start")
		if err := b.Wait(t.Context()); err != nil {
			t.Fatalf("open barrier: %v", err)
		}
		if err := b.Hold(t.Context()); err != nil {
			t.Fatal(err)
		}
		var passed atomic.Int32
		var group sync.WaitGroup
		for range 3 {
			group.Go(func() {
				if err := b.Wait(t.Context()); err != nil {
					t.Error(err)
				}
				passed.Add(1)
			})
		}
		synctest.Wait()
		if n := passed.Load(); n > 0 {
			t.Errorf("%d processes passed the closed barrier", n)
		}
		if err := b.Release(t.Context()); err != nil {
			t.Fatal(err)
		}
		group.Wait()
	})
}

// TestDoubleBarrier runs three rounds in which each participant leaves at a different time.
func TestDoubleBarrier(t *testing.T) {
	onCluster(t, 1, func(t *testing.T, c *concordtest.Cluster) {
		const size, rounds = 4, 3
		var entered, left [rounds]atomic.Int32
		var group sync.WaitGroup
		for i := range size {
			group.Go(func() {
				b := NewDoubleBarrier(c.Node(0), "batch", size)
				for round := range rounds {
					time.Sleep(time.Duration(i*i) * time.Millisecond)
					entered[round].Add(1)
					if _, err := b.Enter(t.Context()); err != nil {
						t.Errorf("enter round %d: %v", round, err)
					}
					if n := entered[round].Load(); n != size {
						t.Errorf("round %d started with %d of %d participants", round, n, size)
					}
					time.Sleep(time.Duration(i) * time.Second)
					left[round].Add(1)
					if err := b.Leave(t.Context()); err != nil {
						t.Errorf("leave round %d: %v", round, err)
					}
					if n := left[round].Load(); n != size {
						t.Errorf("round %d ended when %d of %d participants had left", round, n, size)
					}
				}
			})
		}
		group.Wait()
	})
}

func TestDoubleBarrierErrors(t *testing.T) {
	onCluster(t, 1, func(t *testing.T, c *concordtest.Cluster) {
		b := NewDoubleBarrier(c.Node(0), "batch", 2)
		if err := b.Leave(t.Context()); kv.CodeOf(err) != kv.FailedPrecondition {
			t.Errorf("Leave before Enter: %v", err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := b.Enter(ctx)
		wantError(t, "incomplete group", err, context.DeadlineExceeded)
		if _, err := NewDoubleBarrier(c.Node(0), "batch", 0).Enter(t.Context()); kv.CodeOf(err) != kv.InvalidArgument {
			t.Errorf("size 0: %v", err)
		}
		if _, err := NewDoubleBarrier(c.Node(0), "batch", 1).Enter(t.Context()); err != nil {
			t.Errorf("size 1 after a canceled participant: %v", err)
		}
	})
}

func TestCounter(t *testing.T) {
	onCluster(t, 1, func(t *testing.T, c *concordtest.Cluster) {
		s := c.Node(0)
		var group sync.WaitGroup
		var seen sync.Map
		for range 4 {
			group.Go(func() {
				n := NewCounter(s, "ids")
				for range 25 {
					id, err := n.Add(t.Context(), 1)
					if _, twice := seen.LoadOrStore(id, true); err != nil || twice {
						t.Errorf("ID %d, seen before: %v, error %v", id, twice, err)
					}
				}
			})
		}
		group.Wait()
		n := NewCounter(s, "ids")
		if v, err := n.Value(t.Context()); v != 100 || err != nil {
			t.Errorf("value %d, error %v; want 100", v, err)
		}
		if v, err := n.Add(t.Context(), math.MaxInt64); kv.CodeOf(err) != kv.OutOfRange {
			t.Errorf("overflow: got %d, error %v", v, err)
		}
		if v, err := n.Add(t.Context(), -101); v != -1 || err != nil {
			t.Errorf("got %d, error %v; want -1", v, err)
		}
		if _, err := kv.Put(t.Context(), s, "ids", "text"); err != nil {
			t.Fatal(err)
		}
		if _, err := n.Add(t.Context(), 1); kv.CodeOf(err) != kv.FailedPrecondition {
			t.Errorf("key with text: %v", err)
		}
	})
}

// lateReads is a store whose reads take one second.
type lateReads struct{ kv.Store }

func (s lateReads) Range(ctx context.Context, r kv.Range) (kv.RangeResult, error) {
	time.Sleep(time.Second)
	return s.Store.Range(ctx, r)
}

func TestBarrierIsHeldAgainAtOnce(t *testing.T) {
	onCluster(t, 1, func(t *testing.T, c *concordtest.Cluster) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		b := NewBarrier(c.Node(0), "gate")
		wantError(t, "Hold", b.Hold(ctx), nil)
		passed := make(chan error, 1)
		go func() { passed <- NewBarrier(lateReads{c.Node(0)}, "gate").Wait(ctx) }()
		time.Sleep(5 * time.Second)
		wantError(t, "second Hold", b.Hold(ctx), nil)
		time.Sleep(5 * time.Second)
		if len(passed) > 0 {
			t.Fatal("Wait has returned although the barrier was never open")
		}
		wantError(t, "Release and Hold", errors.Join(b.Release(ctx), b.Hold(ctx)), nil)
		wantError(t, "Wait", <-passed, nil)
	})
}

// delayedTxn returns a timeout for each transaction, and keeps the last one for the test.
type delayedTxn struct {
	kv.Store
	txn kv.Txn
}

func (s *delayedTxn) Txn(_ context.Context, t kv.Txn) (kv.TxnResult, error) {
	s.txn = t
	return kv.TxnResult{}, kv.ErrTimeout
}

func TestLateReleaseLeavesTheNextHold(t *testing.T) {
	onCluster(t, 1, func(t *testing.T, c *concordtest.Cluster) {
		ctx, s := t.Context(), &delayedTxn{Store: c.Node(0)}
		b := NewBarrier(c.Node(0), "gate")
		wantError(t, "Hold", b.Hold(ctx), nil)
		wantError(t, "delayed Release", NewBarrier(s, "gate").Release(ctx), kv.ErrTimeout)
		wantError(t, "Release and Hold", errors.Join(b.Release(ctx), b.Hold(ctx)), nil)
		_, err := s.Store.Txn(ctx, s.txn)
		wantError(t, "late transaction", err, nil)
		_, err = kv.Get(ctx, s, "gate", kv.Strong)
		wantError(t, "the key of the second Hold", err, nil)
	})
}
