// Package workqueue limits concurrent work, and keeps its throughput under overload.
package workqueue

import (
	"container/list"
	"context"
	"errors"
	"sync"
	"time"
)

// ErrFull means that a call was refused, because it would not finish before its deadline.
var ErrFull = errors.New("workqueue: the queue is full")

// Queue is a weighted semaphore that admits calls in order. It refuses a new call that would wait
// for more than 3/4 of the time that it has left. Otherwise an overload would admit each call just
// before its deadline, so that none would finish in time.
//
// The queue cannot tell the start of an overload from a burst, and lets both wait. So with each new
// call that it refuses, it also refuses the oldest one if that has already waited for too long.
type Queue struct {
	// quarters is how much of its time a call may spend in the queue.
	quarters time.Duration

	mu       sync.Mutex
	capacity int64
	used     int64
	waiters  list.List // of *waiter
	// These are the total weights of the waiters, and of all waiters that were ever admitted.
	waiting, served int64
	// overloadedSince is the mark from which the queue has predicted its last refusal. It is zero
	// once a call has ended and left nobody waiting.
	overloadedSince mark
}

// A mark is a time, with the value of Queue.served at that time.
type mark struct {
	time   time.Time
	served int64
}

type waiter struct {
	weight int64
	since  mark
	// overdue is when the call has used up its time in the queue. It is zero if it has no limit.
	overdue time.Time
	result  chan error // receives nil or ErrFull
}

// New returns a queue that runs calls with a total weight of capacity. A heavier call runs alone.
func New(capacity int64) *Queue { return &Queue{capacity: capacity, quarters: 3} }

// NewFront is like New for a queue in front of other queues. A call may wait there for only 1/4 of
// its time, because it has to wait again.
func NewFront(capacity int64) *Queue { return &Queue{capacity: capacity, quarters: 1} }

type startedKey struct{}

// Started returns the context for the further steps of a call that has changed something. A queue
// must not refuse them, because a refusal promises that nothing was done.
func Started(ctx context.Context) context.Context { return context.WithValue(ctx, startedKey{}, true) }

// HasStarted reports whether ctx comes from [Started].
func HasStarted(ctx context.Context) bool { return ctx.Value(startedKey{}) != nil }

// Resize changes the capacity. The calls that run continue.
func (q *Queue) Resize(capacity int64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.capacity = capacity
	q.admit()
}

// TryEnter is like Enter, but returns false instead of waiting.
func (q *Queue) TryEnter(weight int64) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.waiters.Len() > 0 || !q.fits(weight) {
		return false
	}
	q.used += weight
	return true
}

// Enter waits until the call may run. It returns [ErrFull] or the error of ctx. After a success,
// the caller must call Leave with this weight.
func (q *Queue) Enter(ctx context.Context, weight int64) error {
	if q.TryEnter(weight) {
		return nil
	}
	deadline, hasDeadline := ctx.Deadline()
	if !hasDeadline || HasStarted(ctx) {
		return q.Wait(ctx, weight)
	}
	if q.Refuses(ctx) {
		return ErrFull
	}
	return q.wait(ctx, weight, time.Now().Add(q.allowance(time.Until(deadline))))
}

// Wait is like Enter, but never refuses the call.
func (q *Queue) Wait(ctx context.Context, weight int64) error {
	return q.wait(ctx, weight, time.Time{})
}

func (q *Queue) wait(ctx context.Context, weight int64, overdue time.Time) error {
	q.mu.Lock()
	w := &waiter{weight: weight, since: mark{time.Now(), q.served}, overdue: overdue, result: make(chan error, 1)}
	place := q.waiters.PushBack(w)
	q.waiting += weight
	q.admit()
	q.mu.Unlock()
	select {
	case err := <-w.result:
		return err
	case <-ctx.Done():
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	select {
	case err := <-w.result:
		if err == nil {
			q.used -= weight
		}
	default:
		q.remove(place)
	}
	q.afterCall()
	return ctx.Err()
}

// Leave ends a call.
func (q *Queue) Leave(weight int64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.used -= weight
	q.afterCall()
}

// afterCall passes on the place of a call that has ended. The caller holds q.mu.
func (q *Queue) afterCall() {
	q.admit()
	if q.waiters.Len() == 0 {
		q.overloadedSince = mark{}
	}
}

func (q *Queue) fits(weight int64) bool { return q.used == 0 || q.used+weight <= q.capacity }

// Refuses reports whether a new call must be refused. It then also refuses the oldest call, if
// that is overdue.
func (q *Queue) Refuses(ctx context.Context) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	deadline, hasDeadline := ctx.Deadline()
	if !hasDeadline || q.waiters.Len() == 0 {
		return false
	}
	oldest := q.waiters.Front().Value.(*waiter)
	left := time.Until(deadline)
	expected, from := q.predictWait(oldest.since, left/8)
	if expected <= q.allowance(left) {
		return false
	}
	if !oldest.overdue.IsZero() && time.Now().After(oldest.overdue) {
		q.remove(q.waiters.Front())
		oldest.result <- ErrFull
		q.admit()
	}
	q.overloadedSince = from
	return true
}

// predictWait returns how long a new call would wait, and the mark from which it has measured the
// progress. A measurement must last longer than shortest. The caller holds q.mu.
func (q *Queue) predictWait(oldest mark, shortest time.Duration) (expected time.Duration, from mark) {
	waited := time.Since(oldest.time)
	from = oldest
	if waited <= shortest && !q.overloadedSince.time.IsZero() {
		// Refusals have removed the old calls. Without their measurement, the queue would admit a
		// wave of calls, only to refuse them later.
		from = q.overloadedSince
	}
	// While the queue grows, a new call waits longer than the oldest one has.
	measured, progress := time.Since(from.time), q.served-from.served
	if progress > 0 && q.waiting > progress && measured > shortest {
		return time.Duration(float64(measured) * float64(q.waiting) / float64(progress)), from
	}
	return waited, from
}

// allowance returns how long a call may wait if it has the time left until its deadline.
func (q *Queue) allowance(left time.Duration) time.Duration { return left / 4 * q.quarters }

// remove takes a waiter out of the queue. The caller holds q.mu.
func (q *Queue) remove(place *list.Element) { q.waiting -= q.waiters.Remove(place).(*waiter).weight }

// admit starts waiting calls while they fit. The caller holds q.mu.
func (q *Queue) admit() {
	for q.waiters.Len() > 0 {
		first := q.waiters.Front()
		w := first.Value.(*waiter)
		if !q.fits(w.weight) {
			return
		}
		q.remove(first)
		q.used += w.weight
		q.served += w.weight
		w.result <- nil
	}
}
