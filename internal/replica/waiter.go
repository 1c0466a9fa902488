package replica

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
)

// waiter passes a result to a goroutine that waits for it, or for the end of its context. The
// struct fills exactly one CPU cache line, to avoid false sharing.
type waiter struct {
	wake  chan struct{} // capacity 1
	state atomic.Uint32 // waiting, answered or abandoned

	failed bool
	value  any     // the result, or the error if failed
	timing *Timing // of the proposal; nil if unknown

	pool *sync.Pool
	_    [16]byte
}

// States of a waiter.
const (
	waiting uint32 = iota
	answered
	abandoned
)

func newWaiter(pool *sync.Pool) *waiter {
	if w, ok := pool.Get().(*waiter); ok {
		w.state.Store(waiting)
		return w
	}
	return &waiter{wake: make(chan struct{}, 1), pool: pool}
}

// free returns w to its pool. There must be no other reference to w.
func (w *waiter) free() {
	w.value = nil
	w.timing = nil
	w.pool.Put(w)
}

// respond sets the result and wakes the blocked caller. It must be called exactly once, or not at
// all for an abandoned waiter.
func (w *waiter) respond(value any, err error) {
	if w.state.Load() == abandoned {
		w.free()
		return
	}
	w.value = value
	w.failed = err != nil
	if w.failed {
		w.value = err
	}
	callerWaits := w.state.CompareAndSwap(waiting, answered)
	if callerWaits {
		w.wake <- struct{}{}
	} else {
		w.free()
	}
}

func (w *waiter) wait(ctx context.Context) (any, error) {
	value, _, err := w.waitTimed(ctx)
	return value, err
}

// waitTimed blocks until there is a response or ctx ends. The returned Timing, if not nil, says
// when the proposal reached each stage, such as commit and apply.
func (w *waiter) waitTimed(ctx context.Context) (any, *Timing, error) {
	if done := ctx.Done(); done == nil {
		<-w.wake
	} else {
		select {
		case <-w.wake:
		case <-done:
			gaveUp := w.state.CompareAndSwap(waiting, abandoned)
			if gaveUp {
				return nil, nil, fmt.Errorf("%w: %w", ErrTimeout, context.Cause(ctx))
			}
			<-w.wake
		}
	}
	value, timing, failed := w.value, w.timing, w.failed
	w.free()
	if failed {
		return nil, nil, value.(error)
	}
	return value, timing, nil
}
