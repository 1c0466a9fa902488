package watch

import (
	"runtime"
	"sync"
)

// queue contains the woken watches that wait for a goroutine. Each worker goroutine runs many watches, because a new
// goroutine per watch would spend 15 % of the CPU time on growing its stack.
type queue struct {
	mu      sync.Mutex
	waiting []*Watch // from first on
	first   int
	// standby is true while a newly started worker goroutine has not taken its first watch. If the
	// queue is not empty, there is always such a free worker. A slow client can therefore block one
	// worker without delaying other watches.
	standby bool
}

// maxIdleQueue limits the memory of an empty queue: its slice is released if it has a larger
// capacity.
const maxIdleQueue = 1024

func (q *queue) add(w *Watch) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if n := len(q.waiting); n == cap(q.waiting) && q.first > n/2 { // reuse the memory of watches that were taken
		left := copy(q.waiting, q.waiting[q.first:])
		clear(q.waiting[left:])
		q.waiting, q.first = q.waiting[:left], 0
	}
	q.waiting = append(q.waiting, w)
	q.startWorker()
}

// startWorker starts a worker goroutine unless q.standby is set. q.mu must be held.
func (q *queue) startWorker() {
	if !q.standby {
		q.standby = true
		go q.work()
	}
}

// runBatch is the number of watches that a worker runs before other goroutines can run.
const runBatch = 32

// work runs watches until none is waiting.
func (q *queue) work() {
	for n := 1; ; n++ {
		w := q.take(n == 1)
		if w == nil {
			return
		}
		w.run()
		if n%runBatch == 0 {
			runtime.Gosched()
		}
	}
}

// take returns the next woken watch, or nil if the queue is empty. The argument starting must be
// true in the first call that a worker goroutine makes.
func (q *queue) take(starting bool) *Watch {
	q.mu.Lock()
	defer q.mu.Unlock()
	if starting {
		q.standby = false
	}
	if q.first == len(q.waiting) {
		if q.waiting, q.first = q.waiting[:0], 0; cap(q.waiting) > maxIdleQueue {
			q.waiting = nil
		}
		return nil
	}
	w := q.waiting[q.first]
	q.waiting[q.first] = nil
	if q.first++; q.first < len(q.waiting) {
		q.startWorker()
	}
	return w
}
