package retry

import (
	"context"
	"errors"
	"sync/atomic"

	"github.com/concord-kv/concord/kv"
)

type pacedKey struct{}

// Paced makes the client repeat a call that a rate limit rejects, until its timeout. Use it for steps that need several
// calls: if the whole step were repeated, its first call would use up the rate each time.
func Paced(ctx context.Context) context.Context {
	if ctx.Value(pacedKey{}) != nil {
		return ctx
	}
	return context.WithValue(ctx, pacedKey{}, new(atomic.Bool))
}

// Unpaced undoes [Paced].
func Unpaced(ctx context.Context) context.Context { return context.WithValue(ctx, pacedKey{}, nil) }

// WaitsForRate reports whether a call is repeated after err because of [Paced], and records this for [Throttled].
func WaitsForRate(ctx context.Context, err error) bool {
	throttled, _ := ctx.Value(pacedKey{}).(*atomic.Bool)
	if throttled == nil || !errors.Is(err, kv.ErrRateLimited) {
		return false
	}
	throttled.Store(true)
	return true
}

// Throttled returns [kv.ErrRateLimited] if a call with ctx has waited for the rate limit. An expired time limit then
// proves nothing about the keys.
func Throttled(ctx context.Context) error {
	if throttled, _ := ctx.Value(pacedKey{}).(*atomic.Bool); throttled != nil && throttled.Load() {
		return kv.ErrRateLimited
	}
	return nil
}
