package coord

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/kv"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// onCluster runs a test with a new cluster of n members in virtual time.
func onCluster(t *testing.T, n int, test func(t *testing.T, c *concordtest.Cluster)) {
	t.Helper()
	// The tests wait for minutes of virtual time, in which more frequent heartbeats would only cost
	// CPU time.
	timing := concord.Timing(100*time.Millisecond, 500*time.Millisecond)
	synctest.Test(t, func(t *testing.T) { test(t, concordtest.Start(t, n, timing)) })
}

func mustAcquire(t *testing.T, s kv.Store, name string, opts ...Option) *Lock {
	t.Helper()
	l, err := Acquire(t.Context(), s, name, opts...)
	if err != nil {
		t.Fatalf("acquire %s: %v", name, err)
	}
	return l
}

func mustRelease(t *testing.T, l *Lock) {
	t.Helper()
	if err := l.Release(t.Context()); err != nil {
		t.Fatalf("release %s: %v", l.Key(), err)
	}
}

func wantError(t *testing.T, what string, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Errorf("%s: got error %v, want %v", what, err, want)
	}
}

// waiter is a client that waits for a lock in its own goroutine.
type waiter struct {
	lock *Lock
	err  error
	done chan struct{}
}

func (w *waiter) waiting() bool {
	select {
	case <-w.done:
		return false
	default:
		return true
	}
}

// startWaiter requests a lock and returns when the client waits for it.
func startWaiter(ctx context.Context, s kv.Store, name string, opts ...Option) *waiter {
	w := &waiter{done: make(chan struct{})}
	go func() {
		defer close(w.done)
		w.lock, w.err = Acquire(ctx, s, name, opts...)
	}()
	synctest.Wait()
	return w
}

// get waits until the client holds the lock.
func (w *waiter) get(t *testing.T) *Lock {
	t.Helper()
	<-w.done
	if w.err != nil {
		t.Fatalf("waiting client: %v", w.err)
	}
	return w.lock
}

// hookStore calls a function before each transaction.
type hookStore struct {
	kv.Store
	before func(*kv.Txn)
}

func (s *hookStore) Txn(ctx context.Context, t kv.Txn) (kv.TxnResult, error) {
	if s.before != nil {
		s.before(&t)
	}
	return s.Store.Txn(ctx, t)
}
