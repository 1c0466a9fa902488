package coord

import (
	"context"
	"time"

	"github.com/concord-kv/concord/internal/keys/retry"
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

// backoff returns the policy for pauses between retries. The pauses are short, so that after an
// outage a client soon learns whether it still holds its lock.
func backoff(s kv.Store) retry.Backoff { return retry.Backoff{Max: 2 * retryPause, Store: s} }

// cleanupTimeout is the timeout for cleanup work, such as releasing a lock after the caller's
// context has ended.
const cleanupTimeout = 5 * time.Second

// joined returns a child context of ctx that also ends when other ends.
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
var errDeleted = kv.Errorf(kv.FailedPrecondition, "the key of the lock was deleted, for example to break the lock: %w", ErrLost)
