package replica

import (
	"sync"
	"sync/atomic"
)

// progress publishes the applied index, and completes the calls that wait for an index.
type progress struct {
	applied atomic.Uint64

	mu      sync.Mutex
	waiting []appliedWait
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
		p.waiting = append(p.waiting, appliedWait{index: index, waiters: waiters})
		waiters = nil
	}
	p.mu.Unlock()
	for _, w := range waiters {
		w.respond(nil, err)
	}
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

// readRounds batches concurrent ReadIndex calls. While one read index request is in progress, new
// calls wait and then share the next request.
type readRounds struct {
	mu      sync.Mutex
	next    []*waiter
	current []*waiter
	id      uint64 // of the request in progress; 0: none
	last    uint64 // ID of the last request
	err     error  // after close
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
	return r.id == 0 && len(r.next) == 1, nil
}

// concurrent returns how many reads are waiting to share the next ReadIndex request. It returns 0
// if only one read is waiting, or if a request is still in progress.
func (r *readRounds) concurrent() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.id != 0 || len(r.next) == 1 {
		return 0
	}
	return len(r.next)
}

// start begins one ReadIndex request for all waiting reads, and returns its ID. It returns false if
// no read is waiting, or if a request is already in progress.
func (r *readRounds) start() (id uint64, ok bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.id != 0 || len(r.next) == 0 {
		return 0, false
	}
	r.current = r.next
	r.next = nil
	r.last++
	r.id = r.last
	return r.id, true
}

// end completes the read index request with this ID and returns its waiting ReadIndex calls.
func (r *readRounds) end(id uint64) []*waiter {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.id != id {
		return nil
	}
	waiters := r.current
	r.current = nil
	r.id = 0
	return waiters
}

func (r *readRounds) close(err error) {
	r.mu.Lock()
	waiters := append(r.next, r.current...)
	r.next = nil
	r.current = nil
	r.err = err
	r.mu.Unlock()
	for _, w := range waiters {
		w.respond(nil, err)
	}
}
