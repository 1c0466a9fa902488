package watch

import (
	"runtime"
	"sync"
)

// queue contains the watches that wait for a worker goroutine to deliver their events. Each worker
// serves many watches, because a new goroutine per watch would spend 15 % of the CPU time on
// growing its stack.
type queue struct {
	mu      sync.Mutex
	waiting []*Watch // workers have already taken the elements before the index first
	first   int
	taken   int64    // number of watches that workers have taken
	paused  []*Watch // see [queue.pause]
	// deferred contains the callbacks that [Watch.Defer] has scheduled to run later, oldest first.
	deferred []deferredCall
	// standby is true if a spare worker goroutine was started and has not begun to work yet. A
	// non-empty queue always has such a worker, so that a slow client that blocks one worker does
	// not delay other watches.
	standby bool
}

// deferredCall is a function that was passed to [Watch.Defer] and has not been called yet.
type deferredCall struct {
	due  int64 // a worker calls the function when queue.taken has reached this value
	call func()
}

// maxDeferral limits how long [Watch.Defer] postpones a callback. At most this many watches may
// deliver their pending events ahead of the callback.
const maxDeferral = 1024

// maxIdleQueue limits the memory of an empty queue: its slice is released if it has a larger
// capacity.
const maxIdleQueue = 1024

func (q *queue) add(w *Watch) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.push(w)
}

// push appends w to the queue. q.mu must be held.
func (q *queue) push(w *Watch) {
	if n := len(q.waiting); n == cap(q.waiting) && q.first > n/2 { // reuse the memory of watches that were taken
		left := copy(q.waiting, q.waiting[q.first:])
		clear(q.waiting[left:])
		q.waiting = q.waiting[:left]
		q.first = 0
	}
	q.waiting = append(q.waiting, w)
	q.startWorker()
}

func (q *queue) addDeferred(call func()) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	n := len(q.waiting) - q.first
	if n > 0 { // therefore a free worker exists
		q.deferred = append(q.deferred, deferredCall{due: q.taken + int64(min(n, maxDeferral)), call: call})
	}
	return n > 0
}

// startWorker starts a worker goroutine. It does nothing if a new worker is already about to take
// its first task. q.mu must be held.
func (q *queue) startWorker() {
	if !q.standby {
		q.standby = true
		go q.work()
	}
}

// runBatch is the number of watches that a worker runs before other goroutines can run.
const runBatch = 32

// work is the loop of a worker goroutine. It lets each waiting watch deliver its events, and calls
// the functions that were passed to [Watch.Defer]. It returns when the queue is empty.
func (q *queue) work() {
	for n := 1; ; n++ {
		switch w, call := q.take(n == 1); {
		case w != nil:
			w.run()
		case call != nil:
			call()
		default:
			return
		}
		if n%runBatch == 0 {
			runtime.Gosched()
		}
	}
}

// take returns the next task: a watch to run, or a callback from [Watch.Defer]. Both are nil if the
// queue is empty. A worker goroutine must pass true in its first call.
func (q *queue) take(starting bool) (w *Watch, call func()) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if starting {
		// This goroutine was the spare (standby) worker, and now begins to work. Clear the flag, so
		// that the queue can start a new spare worker.
		q.standby = false
	}
	switch {
	case len(q.deferred) > 0 && q.deferred[0].due <= q.taken:
		call = q.deferred[0].call
		q.deferred[0].call = nil
		q.deferred = q.deferred[1:]
	case q.first < len(q.waiting):
		w = q.waiting[q.first]
		q.waiting[q.first] = nil
		q.first++
		q.taken++
	default:
		q.waiting = q.waiting[:0]
		q.first = 0
		if cap(q.waiting) > maxIdleQueue {
			q.waiting = nil
		}
	}
	if q.first < len(q.waiting) || len(q.deferred) > 0 {
		q.startWorker()
	}
	return w, call
}
