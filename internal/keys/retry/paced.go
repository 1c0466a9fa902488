package retry

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord/kv"
)

type pacedKey struct{}

// pacing records the rejections of the calls with one context.
type pacing struct {
	report func(error)
	turn   chan struct{} // contains a value during the call whose turn it is
	last   atomic.Pointer[rejection]
}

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
	return PacedWithReport(ctx, func(error) {})
}

// PacedWithReport is like [Paced], and reports each rejection that follows a minute without one.
func PacedWithReport(ctx context.Context, report func(error)) context.Context {
	return context.WithValue(ctx, pacedKey{}, &pacing{report: report, turn: make(chan struct{}, 1)})
}

// Unpaced undoes [Paced].
func Unpaced(ctx context.Context) context.Context { return context.WithValue(ctx, pacedKey{}, nil) }

// InTurn returns the result of call. If ctx is from [Paced] and a rate limit rejects a call, the calls with this context
// run one at a time for a while, so that they do not displace each other. Only such a call receives a paced context.
func InTurn[R any](ctx context.Context, call func(context.Context) (R, error)) (res R, err error) {
	p, _ := ctx.Value(pacedKey{}).(*pacing)
	if p == nil {
		return call(ctx)
	}
	for {
		if Throttled(ctx) == nil {
			if res, err = call(Unpaced(ctx)); !WaitsForRate(ctx, err) {
				return res, err
			}
		}
		select {
		case p.turn <- struct{}{}:
		case <-ctx.Done():
			return res, ctx.Err()
		}
		if Throttled(ctx) != nil {
			break
		}
		<-p.turn // during an outage, each call would otherwise wait for the timeouts of all others
	}
	defer func() { <-p.turn }()
	return call(ctx)
}

// WaitsForRate reports whether a call is repeated after err because of [Paced], and records this for [Throttled].
func WaitsForRate(ctx context.Context, err error) bool {
	p, _ := ctx.Value(pacedKey{}).(*pacing)
	if p == nil || !errors.Is(err, kv.ErrRateLimited) {
		return false
	}
	if before := p.last.Swap(&rejection{err, time.Now()}); before == nil || time.Since(before.at) >= time.Minute {
		p.report(err)
	}
	return true
}

// Throttled returns the error of a call with ctx that has recently waited for the rate limit. An expired time limit then
// proves nothing about the keys.
func Throttled(ctx context.Context) error {
	if p, _ := ctx.Value(pacedKey{}).(*pacing); p != nil {
		if r := p.last.Load(); r != nil && time.Since(r.at) < recent {
			return r.err
		}
	}
	return nil
}
