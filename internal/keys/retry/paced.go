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

// throttledFor is how long a task is reported as throttled after a rate limit has rejected one of
// its calls. It is longer than the pause between two retries.
const throttledFor = 5 * time.Second

// Paced returns a context in which the client retries rate-limited calls until they time out. Use
// it for a task with several calls. Retrying the whole task might never succeed: each time, its
// first call would use up the allowed rate.
func Paced(ctx context.Context) context.Context {
	if ctx.Value(pacedKey{}) != nil {
		return ctx
	}
	return PacedWithReport(ctx, func(error) {})
}

// PacedWithReport is like [Paced], but also calls report() when a rate limit starts to reject
// calls. A rejection within a minute of the previous one is not reported.
func PacedWithReport(ctx context.Context, report func(error)) context.Context {
	return context.WithValue(ctx, pacedKey{}, &pacing{report: report, turn: make(chan struct{}, 1)})
}

// Unpaced undoes [Paced].
func Unpaced(ctx context.Context) context.Context { return context.WithValue(ctx, pacedKey{}, nil) }

// InTurn runs a callback that sends requests. While the server's rate limit rejects requests,
// callbacks that share a [Paced] context take turns and are retried. With any other context, the
// callback just runs once.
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
		// The server has stopped rate-limiting the calls, so let them run in parallel again. If
		// they kept running one at a time, their timeouts would add up during an outage.
		<-p.turn
	}
	defer func() { <-p.turn }()
	return call(ctx)
}

// WaitsForRate reports whether a failed call should wait and retry. This is the case if err is
// [kv.ErrRateLimited] and ctx comes from [Paced]. The error is then also saved for [Throttled].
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

// Throttled returns the rate limit error that a recent call with ctx has received, or nil. Use it
// after a timeout, to learn whether the rate limit may be the cause. The result is always nil
// unless ctx comes from [Paced].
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
