package replica

import (
	"slices"
	"sync"
	"sync/atomic"
)

// progress publishes the applied index, and completes the calls that wait for an index.
type progress struct {
	applied atomic.Uint64

	mu      sync.Mutex
	waiting []appliedWait
	sweepAt int   // the length of waiting at which dropAbandoned runs next
	err     error // see reject
}

type appliedWait struct {
	index   uint64
	waiters []*waiter
}

// waitFor arranges for the waiters to be woken once the log entry at index is applied. It does not
// block.
func (p *progress) waitFor(index uint64, waiters ...*waiter) {
	p.mu.Lock()
	err := p.err
	if err == nil && p.applied.Load() < index {
		p.dropAbandoned()
		p.waiting = append(p.waiting, appliedWait{index: index, waiters: waiters})
		waiters = nil
	}
	p.mu.Unlock()
	for _, w := range waiters {
		w.respond(nil, err)
	}
}

// dropAbandoned forgets the calls that have given up, which would pile up while a member applies
// nothing. It does so each time that their number has doubled. The caller holds mu.
func (p *progress) dropAbandoned() {
	const minSweep = 64
	if len(p.waiting) < p.sweepAt {
		return
	}
	stillWaits := func(w *waiter) bool { return w.state.Load() != abandoned }
	p.waiting = slices.DeleteFunc(p.waiting, func(wait appliedWait) bool { return !slices.ContainsFunc(wait.waiters, stillWaits) })
	p.sweepAt = max(minSweep, 2*len(p.waiting))
}

func (p *progress) set(index uint64) {
	p.mu.Lock()
	p.applied.Store(index)
	var ready []*waiter
	keep := p.waiting[:0]
	for _, w := range p.waiting {
		if w.index <= index {
			ready = append(ready, w.waiters...)
		} else {
			keep = append(keep, w)
		}
	}
	clear(p.waiting[len(keep):])
	p.waiting = keep
	p.mu.Unlock()
	for _, w := range ready {
		w.respond(nil, nil)
	}
}

// reject makes all waiting calls and all future calls fail with err. reject(nil) lets future calls
// wait normally again.
func (p *progress) reject(err error) {
	p.mu.Lock()
	waiting := p.waiting
	p.waiting = nil
	p.err = err
	p.mu.Unlock()
	for _, wait := range waiting {
		for _, w := range wait.waiters {
			w.respond(nil, err)
		}
	}
}

// readRounds batches concurrent ReadIndex calls. A call never joins a request that has started,
// because its index could be older than the call.
type readRounds struct {
	mu       sync.Mutex
	next     []*waiter
	started  [][]*waiter // of the requests in progress, oldest first
	minReads int         // the last argument of start
	last     uint64      // ID of the last request
	err      error       // after close
}

// join queues the ReadIndex call w. All queued calls share the next read index request. If start is
// true, the caller must wake the Raft loop to send that request.
func (r *readRounds) join(w *waiter) (start bool, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.err != nil {
		return false, r.err
	}
	r.next = append(r.next, w)
	return len(r.next) == r.minReads, nil
}

// concurrent returns how many reads are waiting to share the next ReadIndex request. It returns 0
// if only one read is waiting, or too few to start a request.
func (r *readRounds) concurrent() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.next) < r.minReads || len(r.next) == 1 {
		return 0
	}
	return len(r.next)
}

// start begins one ReadIndex request for all waiting reads, and returns its ID and their number. If
// fewer than minReads are waiting, count is 0.
func (r *readRounds) start(minReads int) (id uint64, count int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.minReads = minReads
	count = len(r.next)
	if count < minReads {
		return 0, 0
	}
	r.started = append(r.started, r.next)
	r.next = nil
	r.last++
	return r.last, count
}

// end completes the oldest read index request, and returns its waiting ReadIndex calls.
func (r *readRounds) end() []*waiter {
	r.mu.Lock()
	defer r.mu.Unlock()
	waiters := r.started[0]
	r.started[0] = nil
	r.started = r.started[1:]
	return waiters
}

func (r *readRounds) close(err error) {
	r.mu.Lock()
	waiters := append(r.next, slices.Concat(r.started...)...)
	r.next = nil
	r.started = nil
	r.err = err
	r.mu.Unlock()
	for _, w := range waiters {
		w.respond(nil, err)
	}
}
