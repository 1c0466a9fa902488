package client

import (
	"context"
	"sync"
	"time"
)

// timeoutContext is a context with a deadline that starts its timer lazily, on the first call of
// Done or Err. Successful calls on a [combinedStream] thus avoid the cost of this timer.
//
// After the deadline, its [context.Cause] is errTimeout.
type timeoutContext struct {
	parent   context.Context
	deadline time.Time

	mu     sync.Mutex
	timed  context.Context // nil until start is called
	cancel context.CancelFunc
}

func (t *timeoutContext) Deadline() (time.Time, bool) { return t.deadline, true }
func (t *timeoutContext) Done() <-chan struct{}       { return t.start().Done() }
func (t *timeoutContext) Err() error                  { return t.start().Err() }

func (t *timeoutContext) Value(key any) any {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.timed != nil {
		return t.timed.Value(key)
	}
	return t.parent.Value(key)
}

func (t *timeoutContext) start() context.Context {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.timed == nil {
		t.timed, t.cancel = context.WithDeadlineCause(t.parent, t.deadline, errTimeout)
	}
	return t.timed
}

func (t *timeoutContext) stop() {
	t.mu.Lock()
	cancel := t.cancel
	t.mu.Unlock()
	if cancel != nil {
		cancel()
	}
}

// withoutTimeout removes the timeout from ctx if ctx is a timeoutContext, by returning its parent.
// Any other context is returned unchanged.
func withoutTimeout(ctx context.Context) context.Context {
	if t, ok := ctx.(*timeoutContext); ok {
		return t.parent
	}
	return ctx
}
