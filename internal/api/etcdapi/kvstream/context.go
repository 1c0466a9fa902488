package kvstream

import (
	"context"
	"sync"
	"time"
)

// callContext is a lightweight context for one of the calls that share a gRPC stream. It has no
// timer and does not monitor its parent. The stream cancels it when the deadline passes or the
// parent context ends.
type callContext struct {
	parent   context.Context
	deadline time.Time // zero if the call has none

	mu   sync.Mutex
	done chan struct{} // nil until the call has to wait
	err  error
}

func (c *callContext) Value(key any) any { return c.parent.Value(key) }

func (c *callContext) Deadline() (time.Time, bool) {
	if first, ok := c.parent.Deadline(); c.deadline.IsZero() || ok && first.Before(c.deadline) {
		return first, ok
	}
	return c.deadline, true
}

func (c *callContext) Done() <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.done == nil {
		c.done = make(chan struct{})
		if c.err != nil {
			close(c.done)
		}
	}
	return c.done
}

func (c *callContext) Err() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.err
}

func (c *callContext) cancel(err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.err == nil {
		c.err = err
		if c.done != nil {
			close(c.done)
		}
	}
}
