package coord

import (
	"context"
	"errors"

	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/kv"
)

// throughOutages calls wait() and returns its result. With the option [KeepWaiting], it retries
// after an outage of the store or the loss of the lease.
func throughOutages[T any](ctx context.Context, s kv.Store, o *options, name string, wait func() (T, error)) (T, error) {
	result, err := wait()
	keepsWaiting := o.keepWaiting && !o.try && o.lease == nil
	if !keepsWaiting {
		return result, err
	}
	isOutage := errors.Is(err, ErrLost) || retry.Temporary(err)
	if !isOutage || ctx.Err() != nil {
		return result, err
	}
	if kv.CodeOf(err) == kv.ResourceExhausted || errors.Is(err, kv.ErrTokenSuspended) {
		o.log.WarnContext(ctx, "the cluster rejects the requests; this client keeps waiting", "name", name, "err", err)
	} else if !errors.Is(err, ErrLost) {
		o.log.WarnContext(ctx, "the cluster is unavailable; this client keeps waiting", "name", name, "err", err)
	}
	pause := backoff(s)
	// Retry as long as the error is a lost lease, a temporary failure or a full store.
	for errors.Is(err, ErrLost) || retry.TemporaryOrFull(err) {
		if errors.Is(err, ErrLost) {
			o.log.WarnContext(ctx, "this client has lost its place in the queue; waiting again", "name", name)
		}
		if !pause.Wait(ctx) {
			return result, context.Cause(ctx)
		}
		result, err = wait()
	}
	return result, err
}
