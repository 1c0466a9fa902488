package coord

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest"
	"github.com/concord-kv/concord/test/harness/logtest"
)

// sickStore is a store whose transactions and revocations can hang, and whose transactions and new
// leases can fail.
type sickStore struct {
	kv.Store
	hangs, full atomic.Bool
}

func (s *sickStore) fault(ctx context.Context) error {
	if s.hangs.Load() {
		<-ctx.Done()
		return ctx.Err()
	}
	if s.full.Load() {
		return kv.ErrNoSpace
	}
	return nil
}

func (s *sickStore) Txn(ctx context.Context, t kv.Txn) (kv.TxnResult, error) {
	if err := s.fault(ctx); err != nil {
		return kv.TxnResult{}, err
	}
	return s.Store.Txn(ctx, t)
}

func (s *sickStore) Grant(ctx context.Context, g kv.Grant) (kv.LeaseResult, error) {
	if err := s.fault(ctx); err != nil {
		return kv.LeaseResult{}, err
	}
	return s.Store.Grant(ctx, g)
}

func (s *sickStore) Revoke(ctx context.Context, id kv.LeaseID) (kv.Header, error) {
	if err := s.fault(ctx); err != nil {
		return kv.Header{}, err
	}
	return s.Store.Revoke(ctx, id)
}

func TestLastingFailureIsLoggedRarely(t *testing.T) {
	for name, loop := range map[string]func(context.Context, kv.Store, Option) error{
		"Work": func(ctx context.Context, s kv.Store, log Option) error {
			return NewQueue(s, "empty", log).Work(ctx, func(context.Context, *Job) error { return nil })
		},
		"Register": func(ctx context.Context, s kv.Store, log Option) error { return Register(ctx, s, "key", "", log) },
		"Lead": func(ctx context.Context, s kv.Store, log Option) error {
			return Lead(ctx, s, "lock", func(context.Context) error { return nil }, log)
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := &sickStore{Store: kvtest.NewModel(kv.Limits{})}
			s.full.Store(true)
			var logged logtest.Buffer
			ctx, cancel := context.WithCancel(t.Context())
			var running sync.WaitGroup
			running.Go(func() { _ = loop(ctx, s, Logger(slog.New(slog.NewTextHandler(&logged, nil)))) })
			time.Sleep(25 * time.Minute)
			s.full.Store(false)
			time.Sleep(2 * DefaultTTL)
			cancel()
			running.Wait()
			CloseIdleLeases(t.Context(), s)
			warnings, ends := strings.Count(logged.String(), "level=WARN"), strings.Count(logged.String(), "level=INFO")
			if warnings != 3 || ends != 1 {
				t.Errorf("%s has logged %d warnings and %d ends, want 3 and 1", name, warnings, ends)
			}
		})
	}
}

func TestCallsEndWhileTheyWaitForAnotherCall(t *testing.T) {
	for name, prepare := range map[string]func(*testing.T, kv.Store) func(context.Context) error{
		"Counter.Add": func(_ *testing.T, s kv.Store) func(context.Context) error {
			c := NewCounter(s, "counter")
			return func(ctx context.Context) error {
				_, err := c.Add(ctx, 1)
				return err
			}
		},
		"Lock.Release": func(t *testing.T, s kv.Store) func(context.Context) error { return mustAcquire(t, s, "lock").Release },
		"Lease.Close": func(t *testing.T, s kv.Store) func(context.Context) error {
			l, err := NewLease(t.Context(), s, 0)
			if err != nil {
				t.Fatal(err)
			}
			return l.Close
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := &sickStore{Store: kvtest.NewModel(kv.Limits{})}
			call := prepare(t, s)
			s.hangs.Store(true)
			slow, endSlow := context.WithCancel(t.Context())
			var hanging sync.WaitGroup
			hanging.Go(func() { _ = call(slow) })
			synctest.Wait()
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			began := time.Now()
			if err := call(ctx); !errors.Is(err, context.DeadlineExceeded) || time.Since(began) != time.Second {
				t.Errorf("%s has returned %v after %v, want the end of its context", name, err, time.Since(began))
			}
			s.hangs.Store(false)
			endSlow()
			hanging.Wait()
			CloseIdleLeases(t.Context(), s)
		})
	}
}
