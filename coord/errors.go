package coord

import (
	"context"
	"errors"
	"time"

	"github.com/concord-kv/concord/kv"
)

var (
	// ErrHeld: another client holds the lock, and the option [Try] was set.
	ErrHeld = &kv.Error{Code: kv.FailedPrecondition, Message: "the lock is held by another client"}
	// ErrLost: the lease has expired or was revoked, or the key of the lock was deleted.
	// Another client can hold the lock.
	ErrLost = &kv.Error{Code: kv.FailedPrecondition, Message: "the lock is lost: another client can acquire it"}
	// ErrReleased: this process has released the lock or closed the lease.
	ErrReleased = &kv.Error{Code: kv.FailedPrecondition, Message: "the lock or the lease was released by this process"}
)

const retryPause = 100 * time.Millisecond

// cleanupTimeout limits the release of a lock after the caller's context has ended.
const cleanupTimeout = 5 * time.Second

// temporary reports whether a request that failed with err can succeed later.
func temporary(err error) bool {
	if errors.Is(err, kv.ErrClosed) {
		return false
	}
	return kv.CodeOf(err) == kv.Unavailable || errors.Is(err, kv.ErrOverloaded) || errors.Is(err, kv.ErrRateLimited)
}

// pause waits for d. It returns false if ctx ends earlier.
func pause(ctx context.Context, d time.Duration) bool {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return true
	case <-ctx.Done():
		return false
	}
}

// retry calls f until it succeeds, fails permanently or ctx ends.
func retry(ctx context.Context, f func() error) error {
	for {
		err := f()
		switch {
		case err == nil:
			return nil
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case !temporary(err):
			return err
		}
		pause(ctx, retryPause)
	}
}

// joined returns a child context of ctx that also ends when the second context ends.
func joined(ctx, other context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	stop := context.AfterFunc(other, func() { cancel(context.Cause(other)) })
	return ctx, func() {
		stop()
		cancel(nil)
	}
}

// forCleanup returns ctx or, if ctx has ended, a new context that is limited by cleanupTimeout.
func forCleanup(ctx context.Context) (context.Context, context.CancelFunc) {
	if ctx.Err() == nil {
		return context.WithCancel(ctx)
	}
	return context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
}

// errDeleted is returned if the key of a lock does not exist while its lease exists.
var errDeleted = kv.Errorf(kv.FailedPrecondition, "the key of the lock was deleted, for example by 'concord lock break': %w", ErrLost)
