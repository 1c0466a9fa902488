package service_test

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
	"github.com/concord-kv/concord/service"
	"github.com/concord-kv/concord/test/harness/logtest"
)

// sickStore is a store whose transactions can hang, and which can refuse new leases.
type sickStore struct {
	*kvtest.Model
	hangs, full atomic.Bool
}

func (s *sickStore) Txn(ctx context.Context, t kv.Txn) (kv.TxnResult, error) {
	if s.hangs.Load() {
		<-ctx.Done()
		return kv.TxnResult{}, ctx.Err()
	}
	return s.Model.Txn(ctx, t)
}

func (s *sickStore) Grant(ctx context.Context, g kv.Grant) (kv.LeaseResult, error) {
	if s.full.Load() {
		return kv.LeaseResult{}, kv.ErrNoSpace
	}
	return s.Model.Grant(ctx, g)
}

func TestCallsEndWhileTheyWaitForAnotherCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &sickStore{Model: kvtest.NewModel(kv.Limits{})}
		in := service.Instance{Service: "web", ID: "a", Address: "127.0.0.1", Port: 80}
		r, err := service.Register(t.Context(), s, in)
		if err != nil {
			t.Fatal(err)
		}
		s.hangs.Store(true)
		var hanging sync.WaitGroup
		defer hanging.Wait()
		slow, endSlow := context.WithCancel(t.Context())
		defer endSlow()
		hanging.Go(func() { _ = r.Add(slow, in) })
		synctest.Wait()
		for name, call := range map[string]func(context.Context) error{
			"Add":    func(ctx context.Context) error { return r.Add(ctx, in) },
			"Remove": func(ctx context.Context) error { return r.Remove(ctx, "web", "a") },
			"Close":  r.Close,
		} {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			if err := call(ctx); !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("%s has returned %v, want the end of its context", name, err)
			}
			cancel()
		}
		s.hangs.Store(false)
		endSlow()
		if err := r.Add(t.Context(), in); err == nil {
			t.Error("Add has succeeded after Close, although nothing renews the lease")
		}
	})
}

func TestLastingFailureOfRegistrationIsLoggedRarely(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &sickStore{Model: kvtest.NewModel(kv.Limits{})}
		var logged logtest.Buffer
		in := service.Instance{Service: "web", ID: "a", Address: "127.0.0.1", Port: 80}
		r, err := service.Register(t.Context(), s, in, service.Logger(slog.New(slog.NewTextHandler(&logged, nil))))
		if err != nil {
			t.Fatal(err)
		}
		defer r.Close(t.Context())
		s.full.Store(true)
		s.Advance(time.Hour) // the lease expires
		time.Sleep(25 * time.Minute)
		s.full.Store(false)
		time.Sleep(service.DefaultTTL)
		if found, err := service.Lookup(t.Context(), s, "web"); len(found.Instances) != 1 {
			t.Errorf("got %v and %v, want the instance", found, err)
		}
		for line, want := range map[string]int{"cannot renew": 3, "has expired; registering": 1, "after earlier failures": 1} {
			if got := strings.Count(logged.String(), line); got != want {
				t.Errorf("the log has %q %d times, want %d", line, got, want)
			}
		}
	})
}
