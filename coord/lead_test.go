package coord

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/kv"
)

var quiet = Logger(slog.New(slog.DiscardHandler))

// Lead calls work again after an error, and another process continues in the meantime.
func TestLeadAfterFailure(t *testing.T) {
	onCluster(t, 1, func(t *testing.T, c *concordtest.Cluster) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		var mu sync.Mutex
		var order []string
		running := 0
		process := func(name string) func(context.Context) error {
			return func(ctx context.Context) error {
				mu.Lock()
				order = append(order, name)
				running++
				if running > 1 {
					t.Errorf("%d leaders", running)
				}
				last := len(order) == 4
				mu.Unlock()
				retry.Sleep(ctx, time.Minute)
				mu.Lock()
				defer mu.Unlock()
				running--
				if last {
					return nil
				}
				return errors.New("work failed")
			}
		}
		var group sync.WaitGroup
		for _, name := range []string{"a", "b"} {
			group.Go(func() {
				err := Lead(ctx, c.Node(0), "scheduler", process(name), quiet)
				if err == nil {
					cancel() // ends the other process
				} else if !errors.Is(err, context.Canceled) {
					t.Errorf("%s: %v", name, err)
				}
			})
			synctest.Wait()
		}
		group.Wait()
		if got := order[:4]; got[0] != "a" || got[1] != "b" || got[2] != "a" || got[3] != "b" {
			t.Errorf("leaders %v, want a and b in turn", got)
		}
	})
}

// Register creates the key again if its lease is lost, and deletes it at the end.
func TestRegister(t *testing.T) {
	onCluster(t, 1, func(t *testing.T, c *concordtest.Cluster) {
		s := c.Node(0)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		done := make(chan error, 1)
		go func() { done <- Register(ctx, s, "services/web", "10.0.0.1", quiet) }()
		synctest.Wait()
		k, err := s.Get(ctx, "services/web", kv.Strong)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := s.Revoke(ctx, k.Lease); err != nil {
			t.Fatal(err)
		}
		time.Sleep(DefaultTTL)
		if again, err := s.Get(ctx, "services/web", kv.Strong); err != nil || string(again.Value) != "10.0.0.1" || again.Lease == k.Lease {
			t.Errorf("key after the loss of its lease: %+v, error %v", again, err)
		}
		if _, err := s.Delete(ctx, "services/web"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		if again, err := s.Get(ctx, "services/web", kv.Strong); err != nil || again.Lease == 0 {
			t.Errorf("key after its deletion: %+v, error %v", again, err)
		}
		cancel()
		if err := <-done; err != nil {
			t.Errorf("Register returned %v", err)
		}
		if _, err := s.Get(t.Context(), "services/web", kv.Strong); !errors.Is(err, kv.ErrKeyNotFound) {
			t.Errorf("key after the end: error %v, want %v", err, kv.ErrKeyNotFound)
		}
	})
}

// countingStore counts the reads and watches of its clients.
type countingStore struct {
	kv.Store
	mu    sync.Mutex
	reads int
}

func (s *countingStore) Range(ctx context.Context, r kv.Range) (kv.RangeResult, error) {
	s.mu.Lock()
	s.reads++
	s.mu.Unlock()
	return s.Store.Range(ctx, r)
}

// Each release wakes one waiting client, and the clients are served in order.
func TestManyWaiters(t *testing.T) {
	onCluster(t, 1, func(t *testing.T, c *concordtest.Cluster) {
		const waiters = 200
		s := &countingStore{Store: c.Node(0)}
		first := mustAcquire(t, s, "l")
		var order []int
		var group sync.WaitGroup
		for i := range waiters {
			group.Go(func() {
				l, err := Acquire(t.Context(), s, "l")
				if err != nil {
					t.Error(err)
					return
				}
				order = append(order, i) // the lock protects it
				_ = l.Release(t.Context())
			})
			synctest.Wait()
		}
		s.reads = 0
		mustRelease(t, first)
		group.Wait()
		if s.reads != waiters {
			t.Errorf("%d reads for %d releases, want one per release", s.reads, waiters)
		}
		for i, got := range order {
			if i != got {
				t.Fatalf("client %d was served at position %d", got, i)
			}
		}
	})
}

// Register continues if the lease expires before the key is created.
func TestRegisterWithExpiredLease(t *testing.T) {
	onCluster(t, 1, func(t *testing.T, c *concordtest.Cluster) {
		var once sync.Once
		s := &hookStore{Store: c.Node(0), before: func(x *kv.Txn) {
			once.Do(func() { _, _ = c.Node(0).Revoke(t.Context(), x.Success[0].Lease) })
		}}
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		done := make(chan error, 1)
		go func() { done <- Register(ctx, s, "services/web", "10.0.0.1", quiet) }()
		time.Sleep(time.Second)
		if _, err := c.Node(0).Get(ctx, "services/web", kv.Strong); err != nil {
			t.Errorf("the key was not created again: %v", err)
		}
		cancel()
		if err := <-done; err != nil {
			t.Errorf("Register returned %v", err)
		}
	})
}
