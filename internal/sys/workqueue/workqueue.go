// Package workqueue limits concurrent work, and keeps its throughput under overload.
package workqueue

import (
	"container/list"
	"context"
	"sync"
	"time"
)

// A call is late after it has waited for 1/lateShare of the time until its deadline.
const lateShare = 4

// Queue is a weighted semaphore. It admits calls in order, but late calls only while no others
// wait. Under overload, strict order would admit each call just before its deadline, so that none
// would finish in time.
type Queue struct {
	capacity int64

	mu          sync.Mutex
	used        int64
	fresh, late list.List // of *waiter
}

type waiter struct {
	weight   int64
	lateAt   time.Time // zero without a deadline
	admitted chan struct{}

	// Guarded by Queue.mu. in is nil after the admission.
	in      *list.List
	element *list.Element
}

// New returns a queue that runs calls with a total weight of capacity. A heavier call runs alone.
func New(capacity int64) *Queue { return &Queue{capacity: capacity} }

// TryEnter is like Enter, but returns false instead of waiting.
func (q *Queue) TryEnter(weight int64) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.fresh.Len()+q.late.Len() > 0 || !q.fits(weight) {
		return false
	}
	q.used += weight
	return true
}

// Enter waits until the call may run. After a success, the caller must call Leave with this weight.
func (q *Queue) Enter(ctx context.Context, weight int64) error {
	if q.TryEnter(weight) {
		return nil
	}
	w := &waiter{weight: weight, admitted: make(chan struct{})}
	if deadline, ok := ctx.Deadline(); ok {
		w.lateAt = time.Now().Add(time.Until(deadline) / lateShare)
	}
	q.mu.Lock()
	w.moveTo(&q.fresh)
	q.admit()
	q.mu.Unlock()
	select {
	case <-w.admitted:
		return nil
	case <-ctx.Done():
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	if w.in == nil {
		q.used -= weight
	}
	w.moveTo(nil)
	q.admit()
	return ctx.Err()
}

// Leave ends a call.
func (q *Queue) Leave(weight int64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.used -= weight
	q.admit()
}

func (q *Queue) fits(weight int64) bool { return q.used == 0 || q.used+weight <= q.capacity }

// admit starts waiting calls while they fit. The caller holds q.mu.
func (q *Queue) admit() {
	for w := q.next(); w != nil && q.fits(w.weight); w = q.next() {
		q.used += w.weight
		w.moveTo(nil)
		close(w.admitted)
	}
}

func (q *Queue) next() *waiter {
	for q.fresh.Len() > 0 {
		w := q.fresh.Front().Value.(*waiter)
		if w.lateAt.IsZero() || time.Now().Before(w.lateAt) {
			return w
		}
		w.moveTo(&q.late)
	}
	if q.late.Len() > 0 {
		return q.late.Front().Value.(*waiter)
	}
	return nil
}

// moveTo moves w to the end of a list, or only removes it if the list is nil.
func (w *waiter) moveTo(to *list.List) {
	if w.in != nil {
		w.in.Remove(w.element)
	}
	w.in = to
	if to != nil {
		w.element = to.PushBack(w)
	}
}
