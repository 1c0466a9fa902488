package retry

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord/kv"
)

func TestTemporary(t *testing.T) {
	for want, errs := range map[bool][]error{
		true: {
			kv.ErrNoLeader, kv.ErrTimeout, kv.ErrSlowReader, context.DeadlineExceeded, kv.ErrOverloaded, kv.ErrRateLimited,
			kv.ErrTooManyWatches, fmt.Errorf("watch: %w", kv.ErrTooManyStreams), kv.Errorf(kv.Canceled, "the member stops"),
		},
		false: {
			nil, errors.New("other"), kv.ErrClosed, kv.Errorf(kv.Canceled, "client: %w", kv.ErrClosed), context.Canceled,
			kv.ErrNoSpace, kv.ErrNoMemory, kv.Errorf(kv.ResourceExhausted, "the result is too large"),
			kv.ErrPermissionDenied, kv.ErrCompacted, kv.ErrLeaseNotFound,
		},
	} {
		for _, err := range errs {
			if Temporary(err) != want {
				t.Errorf("Temporary(%v) = %v", err, !want)
			}
		}
	}
}

func TestBackoffDoublesUpToItsLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := Backoff{First: time.Second, Max: 5 * time.Second}
		for range 2 {
			for _, limit := range []time.Duration{1, 2, 4, 5, 5} {
				start := time.Now()
				b.Wait(t.Context())
				if d := time.Since(start); d < limit*time.Second/2 || d > limit*time.Second {
					t.Errorf("paused for %v with a limit of %ds", d, limit)
				}
			}
			b.Reset()
		}
	})
}

func TestDo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		errs := []error{kv.ErrNoLeader, kv.ErrOverloaded, kv.ErrNoSpace, nil}
		err := Do(t.Context(), Backoff{}, func() (err error) {
			err, errs = errs[0], errs[1:]
			return err
		})
		if !errors.Is(err, kv.ErrNoSpace) {
			t.Errorf("got %v, want the first permanent error", err)
		}
		cause := errors.New("too late")
		ctx, cancel := context.WithTimeoutCause(t.Context(), time.Minute, cause)
		defer cancel()
		if err := Do(ctx, Backoff{}, func() error { return kv.ErrNoLeader }); !errors.Is(err, cause) {
			t.Errorf("got %v, want the cause of the context", err)
		}
	})
}
