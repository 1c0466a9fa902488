// Package turn lets calls wait for each other, but only until their context ends. Use it instead of
// package sync if the call that runs waits for a store.
package turn

import (
	"context"
	"sync/atomic"
)

// Turn is held by one call at a time. Create it with [New].
type Turn chan struct{}

// New returns a free turn.
func New() Turn { return make(Turn, 1) }

// Take waits for the turn. It returns the error of ctx if ctx ends while another call has the turn.
func (t Turn) Take(ctx context.Context) error {
	if t.TryTake() {
		return nil
	}
	select {
	case t <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// TryTake takes the turn if it is free.
func (t Turn) TryTake() bool {
	select {
	case t <- struct{}{}:
		return true
	default:
		return false
	}
}

// End ends the caller's turn.
func (t Turn) End() { <-t }

// Once runs one function, and gives its result to all callers. The zero value is ready for use.
type Once struct {
	first atomic.Pointer[result]
}

type result struct {
	done chan struct{}
	err  error // valid after done is closed
}

// Do calls f, unless Do was called before. It then waits for the result of that call, and returns
// the error of ctx if ctx ends first.
func (o *Once) Do(ctx context.Context, f func() error) error {
	r := &result{done: make(chan struct{})}
	if o.first.CompareAndSwap(nil, r) {
		defer close(r.done)
		r.err = f()
		return r.err
	}
	r = o.first.Load()
	select {
	case <-r.done:
		return r.err
	case <-ctx.Done():
		return ctx.Err()
	}
}
