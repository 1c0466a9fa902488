package queuesapi

import (
	"context"
	"sync"
	"time"

	"github.com/concord-kv/concord/coord"
)

// idleWorkers makes the HTTP requests that wait for a job take turns, so that a new job wakes only
// one request per member. It works in memory, because a lock in the store would cost two writes per
// request.
type idleWorkers struct {
	mu      sync.Mutex
	byQueue map[string]*watchTurn

	// claims keeps the requests of this member from trying the same job.
	claims coord.SharedClaims
}

type watchTurn struct {
	taken    chan struct{} // has one element while a request watches
	requests int           // guarded by idleWorkers.mu
}

// waitForJob waits for a job and claims it, like [coord.Proxy.Claim]. On this member, only one HTTP
// request per queue calls Claim at a time, and the others wait in line. A new job therefore wakes
// only one request.
func (w *idleWorkers) waitForJob(ctx context.Context, p coord.Proxy, name string, opts []coord.Option) (*coord.Job, error) {
	end, turn := time.Now().Add(p.Wait), w.count(name, 1)
	defer w.count(name, -1)
	select {
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	case <-time.After(p.Wait):
		return nil, nil
	case turn.taken <- struct{}{}:
	}
	defer func() { <-turn.taken }()
	p.Wait = time.Until(end)
	return p.Claim(ctx, name, opts...)
}

// count adjusts the number of requests that wait for a job in the named queue. It returns the
// semaphore with which they take turns.
func (w *idleWorkers) count(name string, change int) *watchTurn {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.byQueue == nil {
		w.byQueue = map[string]*watchTurn{}
	}
	turn := w.byQueue[name]
	if turn == nil {
		turn = &watchTurn{taken: make(chan struct{}, 1)}
		w.byQueue[name] = turn
	}
	turn.requests += change
	if turn.requests == 0 {
		delete(w.byQueue, name)
	}
	return turn
}
