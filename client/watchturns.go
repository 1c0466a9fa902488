package client

import (
	"container/list"
	"context"
	"sync"
	"time"
)

// watchesPerTurn is the number of waiting watches for which one more may resume at the same time.
// A client with thousands of watches would otherwise need thousands of round trips.
const watchesPerTurn = 16

// watchTurns lets the watches of a client resume one after another. The speed of the member then
// sets the pace, and its queues stay short enough for the renewals of a fleet.
type watchTurns struct {
	mu      sync.Mutex
	active  int
	waiting list.List // of channels, each of which is closed to give a turn
}

// awaitWatchTurn waits until a watch may resume, or ctx ends. Renewals go first. The caller must
// call end at the first response, or after a failure. Further calls of end have no effect.
func (c *Client) awaitWatchTurn(ctx context.Context) (end func()) {
	if !c.watchTurns.take(ctx) {
		return func() {}
	}
	// The renewal may still wait at the old member. Its copy then finds the handshake complete. If
	// the handshake costs a token, the copy pays for both.
	if e := c.current.Load(); e.dialTimedOut.Load() == nil {
		e.conn.Load().Connect()
	}
	c.awaitRenewal(ctx)
	endOnce := sync.OnceFunc(c.watchTurns.end)
	limit := time.AfterFunc(maxOpenStalls*c.budget.stall, endOnce) // a watch that hangs must not stop the others
	return func() {
		limit.Stop()
		endOnce()
	}
}

func (t *watchTurns) take(ctx context.Context) bool {
	turn := make(chan struct{})
	t.mu.Lock()
	place := t.waiting.PushBack(turn)
	t.give()
	t.mu.Unlock()
	select {
	case <-turn:
	case <-ctx.Done():
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.waiting.Remove(place) // no effect if the turn was given
	return isClosed(turn)
}

func (t *watchTurns) end() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.active--
	t.give()
}

// give gives all free turns. The caller holds mu.
func (t *watchTurns) give() {
	for t.waiting.Len() > 0 && t.active <= t.waiting.Len()/watchesPerTurn {
		t.active++
		close(t.waiting.Remove(t.waiting.Front()).(chan struct{}))
	}
}
