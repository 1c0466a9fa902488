package httpapi

import (
	"context"
	"time"

	"github.com/concord-kv/concord/kv"
)

const (
	// maxWait is the longest time that a client can ask a request to block with the query parameter
	// "wait".
	maxWait = time.Hour
	// waiterBytes is the approximate memory of the goroutines of a waiting request.
	waiterBytes = 48 << 10
)

// Wait returns the context for a request that may block for the given duration, which can be 0. The
// caller must call done(). The context ends when:
//   - the duration plus [CallTimeout] has passed
//   - the client disconnects
//   - the member stops, or can no longer follow the leader ([kv.Status.Blocked])
func (r *Request) Wait(wait time.Duration) (_ context.Context, done func(), _ error) {
	switch {
	case wait == 0:
		return r.ctx, func() {}, nil
	case wait > maxWait:
		return nil, nil, Invalid("the parameter wait is longer than "+maxWait.String(), "write a shorter time, and repeat the request")
	}
	remove, err := r.AddMemory(waiterBytes)
	if err != nil {
		return nil, nil, kv.WithNextStep(kv.ErrOverloaded, "the member has no memory for another waiting request; repeat it later")
	}
	ctx, cancel := context.WithCancelCause(context.WithoutCancel(r.ctx))
	disconnected := context.AfterFunc(r.Request.Context(), func() { cancel(context.Canceled) })
	stopping := context.AfterFunc(r.Member.Stopping, func() { cancel(kv.ErrClosed) })
	blocked := r.Member.RequireProgress(cancel)
	ctx, cancelTimeout := context.WithTimeout(ctx, wait+CallTimeout)
	r.Member.KeepLogin(ctx, r.Request)
	return ctx, func() {
		disconnected()
		stopping()
		blocked()
		cancelTimeout()
		cancel(nil)
		remove()
	}, nil
}
