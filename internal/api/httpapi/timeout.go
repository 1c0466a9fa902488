package httpapi

import (
	"context"
	"errors"
	"sync/atomic"
	"time"
)

// PauseTimeout stops the [CallTimeout] of the request until restart begins it anew. The timeout
// limits the work of the member. It must not end a request that waits for its client or for memory.
func (r *Request) PauseTimeout() (restart func()) {
	if r.timeout == nil {
		return func() {}
	}
	r.timeout.timer.Stop()
	return r.timeout.restart
}

// callTimeout is like the result of [context.WithTimeout], but its deadline can move.
type callTimeout struct {
	context.Context // the parent

	ended    context.Context
	end      context.CancelCauseFunc
	timer    *time.Timer
	deadline atomic.Int64 // a duration after began
	began    time.Time
}

func newCallTimeout(parent context.Context) *callTimeout {
	t := &callTimeout{Context: parent, began: time.Now()}
	t.ended, t.end = context.WithCancelCause(parent)
	t.deadline.Store(int64(CallTimeout))
	t.timer = time.AfterFunc(CallTimeout, func() { t.end(context.DeadlineExceeded) })
	return t
}

func (t *callTimeout) restart() {
	t.deadline.Store(int64(time.Since(t.began) + CallTimeout))
	t.timer.Reset(CallTimeout)
}

func (t *callTimeout) stop() {
	t.timer.Stop()
	t.end(nil)
}

func (t *callTimeout) Deadline() (time.Time, bool) {
	return t.began.Add(time.Duration(t.deadline.Load())), true
}

func (t *callTimeout) Done() <-chan struct{} { return t.ended.Done() }

func (t *callTimeout) Err() error {
	err := t.ended.Err()
	if err != nil && errors.Is(context.Cause(t.ended), context.DeadlineExceeded) {
		return context.DeadlineExceeded
	}
	return err
}

// AfterFunc lets package context derive a context from t without a goroutine.
func (t *callTimeout) AfterFunc(f func()) (stop func() bool) { return context.AfterFunc(t.ended, f) }
