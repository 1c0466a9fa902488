package retry

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord/kv"
)

type pacedKey struct{}

type rejection struct {
	err error
	at  time.Time
}

// recent is longer than the pause between two attempts.
const recent = 5 * time.Second

// Paced makes the client repeat a call that a rate limit rejects, until its timeout. Use it for steps that need several
// calls: if the whole step were repeated, its first call would use up the rate each time.
func Paced(ctx context.Context) context.Context {
	if ctx.Value(pacedKey{}) != nil {
		return ctx
	}
	return context.WithValue(ctx, pacedKey{}, new(atomic.Pointer[rejection]))
}

// Unpaced undoes [Paced].
func Unpaced(ctx context.Context) context.Context { return context.WithValue(ctx, pacedKey{}, nil) }

// WaitsForRate reports whether a call is repeated after err because of [Paced], and records this for [Throttled].
func WaitsForRate(ctx context.Context, err error) bool {
	last, _ := ctx.Value(pacedKey{}).(*atomic.Pointer[rejection])
	if last == nil || !errors.Is(err, kv.ErrRateLimited) {
		return false
	}
	last.Store(&rejection{err, time.Now()})
	return true
}

// Throttled returns the error of a call with ctx that has recently waited for the rate limit. An expired time limit then
// proves nothing about the keys.
func Throttled(ctx context.Context) error {
	if last, _ := ctx.Value(pacedKey{}).(*atomic.Pointer[rejection]); last != nil {
		if r := last.Load(); r != nil && time.Since(r.at) < recent {
			return r.err
		}
	}
	return nil
}
