package retry

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord/kv"
)

type pacedKey struct{}

// pacing records when a rate limit last rejected a call that used a context from [Paced].
type pacing struct {
	report func(error)
	turn   chan struct{} // a semaphore: while the calls are throttled, only its holder sends requests
	last   atomic.Pointer[rejection]
}

type rejection struct {
	err error
	at  time.Time
}

// throttledFor is how long the calls count as throttled after a rejection. It is longer than the pause between two attempts.
const throttledFor = 5 * time.Second

// Paced returns a context that makes the client retry a call that a rate limit rejects, until the call times out. Use it for a task that
// needs several calls. If the whole task were retried instead, its first call would use up the allowed rate each time.
func Paced(ctx context.Context) context.Context {
	if ctx.Value(pacedKey{}) != nil {
		return ctx
	}
	return PacedWithReport(ctx, func(error) {})
}

// PacedWithReport is like [Paced], but also calls report for a rejection if there was no other rejection in the preceding minute.
func PacedWithReport(ctx context.Context, report func(error)) context.Context {
	return context.WithValue(ctx, pacedKey{}, &pacing{report: report, turn: make(chan struct{}, 1)})
}

// Unpaced undoes [Paced].
func Unpaced(ctx context.Context) context.Context { return context.WithValue(ctx, pacedKey{}, nil) }

// InTurn runs the given function and returns its result. If ctx is from [Paced] and a rate limit has recently rejected a request, the
// functions with this context run one at a time, so that they do not compete for the allowed rate. The client's retries after a rate limit
// (see [Paced]) are enabled only for functions that run one at a time.
func InTurn[R any](ctx context.Context, call func(context.Context) (R, error)) (res R, err error) {
	p, _ := ctx.Value(pacedKey{}).(*pacing)
	if p == nil {
		return call(ctx)
	}
	for {
		if Throttled(ctx) == nil {
			res, err = call(Unpaced(ctx))
			if !WaitsForRate(ctx, err) {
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
		// The throttling has ended during the wait, so the calls run concurrently again. During an outage, each call would
		// otherwise wait for the timeouts of all calls before it.
		<-p.turn
	}
	defer func() { <-p.turn }()
	return call(ctx)
}

// WaitsForRate reports whether a call that failed with err is to be retried, because err comes from a rate limit and ctx from [Paced]. It
// records such a rejection for [Throttled].
func WaitsForRate(ctx context.Context, err error) bool {
	p, _ := ctx.Value(pacedKey{}).(*pacing)
	if p == nil || !errors.Is(err, kv.ErrRateLimited) {
		return false
	}
	previous := p.last.Swap(&rejection{err: err, at: time.Now()})
	if previous == nil || time.Since(previous.at) >= time.Minute {
		p.report(err)
	}
	return true
}

// Throttled returns the last rejection by a rate limit, if a call with ctx has received one recently, and otherwise nil.
// After such a rejection, a timeout can be the result of the rate limit, and shows nothing about the state of the keys.
func Throttled(ctx context.Context) error {
	p, _ := ctx.Value(pacedKey{}).(*pacing)
	if p == nil {
		return nil
	}
	last := p.last.Load()
	if last == nil || time.Since(last.at) >= throttledFor {
		return nil
	}
	return last.err
}
