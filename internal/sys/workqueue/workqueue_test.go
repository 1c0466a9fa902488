package workqueue

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func enterWithin(t *testing.T, q *Queue, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	return q.Enter(ctx, 1)
}

func TestShortDeadlinesDoNotStarve(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := New(1)
		ctx, stop := context.WithCancel(t.Context())
		var running sync.WaitGroup
		defer running.Wait()
		defer stop()
		for range 30 {
			running.Go(func() {
				for ctx.Err() == nil && q.Enter(ctx, 1) == nil {
					time.Sleep(30 * time.Millisecond)
					q.Leave(1)
				}
			})
		}
		time.Sleep(5 * time.Second)
		if err := enterWithin(t, q, 2*time.Second); err != nil {
			t.Fatal(err)
		}
		q.Leave(1)
	})
}

func TestFullQueueRefusesTheNewestCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := New(1)
		q.TryEnter(1)
		admitted := make(chan error)
		waitWithoutDeadline := func() { admitted <- q.Enter(t.Context(), 1) }
		go waitWithoutDeadline()
		time.Sleep(4 * time.Second)
		began := time.Now()
		if err := enterWithin(t, q, 5*time.Second); !errors.Is(err, ErrFull) || time.Since(began) != 0 {
			t.Errorf("got %v after %v, want ErrFull at once", err, time.Since(began))
		}
		if err := enterWithin(t, q, 6*time.Second); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v, want a wait until the deadline", err)
		}
		go waitWithoutDeadline()
		synctest.Wait()
		for range 2 {
			q.Leave(1)
			if err := <-admitted; err != nil {
				t.Error(err)
			}
		}
		q.Leave(1)
		if !q.TryEnter(1) {
			t.Error("the empty queue admits no call")
		}
	})
}

func TestQueueKeepsItsThroughputUnderOverload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const work, timeout, duration = 10 * time.Millisecond, time.Second, 30 * time.Second
		q := New(1)
		var inTime atomic.Int64
		var calls sync.WaitGroup
		for range 3 * duration / work {
			calls.Go(func() {
				ctx, cancel := context.WithTimeout(t.Context(), timeout)
				defer cancel()
				if q.Enter(ctx, 1) != nil {
					return
				}
				defer q.Leave(1)
				time.Sleep(work)
				if ctx.Err() == nil {
					inTime.Add(1)
				}
			})
			time.Sleep(work / 3)
		}
		calls.Wait()
		if most := int64(duration / work); inTime.Load() < most*95/100 {
			t.Errorf("%d calls have ended in time, want about %d", inTime.Load(), most)
		}
	})
}

func TestOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := New(2)
		q.TryEnter(1)
		admitted := make(chan string, 4)
		wait := func(name string, weight int64, timeout time.Duration) {
			go func() {
				ctx, cancel := context.WithTimeout(t.Context(), timeout)
				defer cancel()
				if err := q.Enter(ctx, weight); errors.Is(err, context.DeadlineExceeded) {
					return
				}
				admitted <- name
				time.Sleep(time.Millisecond)
				q.Leave(weight)
			}()
			synctest.Wait()
		}
		wait("heavy", 5, time.Hour)
		wait("abandoned", 2, time.Second)
		wait("hurried", 2, 4*time.Second)
		wait("light", 1, time.Hour)
		time.Sleep(2 * time.Second)
		if q.TryEnter(1) {
			t.Error("a new call has overtaken the waiting ones")
		}
		q.Leave(1)
		got := []string{<-admitted, <-admitted, <-admitted}
		if want := []string{"heavy", "hurried", "light"}; !slices.Equal(got, want) {
			t.Errorf("got the order %v, want %v", got, want)
		}
		time.Sleep(time.Second)
		if !q.TryEnter(2) {
			t.Error("the queue is not empty at the end")
		}
	})
}

func TestFrontQueueLeavesMostOfTheTimeToLaterOnes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		front, last := NewFront(1), New(1)
		for _, q := range []*Queue{front, last} {
			q.TryEnter(1)
			go func() { _ = q.Wait(t.Context(), 1) }()
		}
		time.Sleep(time.Second)
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		defer cancel()
		if !front.Refuses(ctx) || last.Refuses(ctx) {
			t.Errorf("for a wait of half the time, the front queue is full: %v, and the other: %v",
				front.Refuses(ctx), last.Refuses(ctx))
		}
	})
}

// startBurst lets n calls with a deadline of 8 s wait in q, and returns their results.
func startBurst(t *testing.T, ctx context.Context, q *Queue, n int) <-chan error {
	ctx, cancel := context.WithTimeout(ctx, 8*time.Second)
	t.Cleanup(cancel)
	results := make(chan error, n)
	for range n {
		go func() { results <- q.Enter(ctx, 1) }()
	}
	synctest.Wait()
	return results
}

func TestEachRefusalTakesOneOverdueCallWithIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := NewFront(1)
		q.TryEnter(1)
		burst := startBurst(t, t.Context(), q, 3)
		refuseOne := func() {
			if err := enterWithin(t, q, time.Second); !errors.Is(err, ErrFull) {
				t.Fatalf("a new call got %v, want ErrFull", err)
			}
			synctest.Wait()
		}
		time.Sleep(time.Second)
		refuseOne()
		if len(burst) != 0 {
			t.Fatalf("a call that still has time got %v", <-burst)
		}
		time.Sleep(2 * time.Second)
		refuseOne()
		if len(burst) != 1 || !errors.Is(<-burst, ErrFull) {
			t.Fatal("the queue has not refused exactly one overdue call")
		}
		for range 2 {
			q.Leave(1)
			if err := <-burst; err != nil {
				t.Errorf("the rest of the burst got %v", err)
			}
		}
		q.Leave(1)
		if !q.TryEnter(1) {
			t.Error("the refused call has kept a place")
		}
	})
}

func TestStartedCallIsNeverOverdue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := New(1)
		q.TryEnter(1)
		started := startBurst(t, Started(t.Context()), q, 1)
		time.Sleep(7 * time.Second)
		if err := enterWithin(t, q, time.Second); !errors.Is(err, ErrFull) {
			t.Fatalf("a new call got %v, want ErrFull", err)
		}
		q.Leave(1)
		if err := <-started; err != nil {
			t.Error(err)
		}
	})
}

// A call that is refused after a wait has cost much more than one that is refused at once.
func TestLastingOverloadRefusesCallsAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const work, calls, timeout = 20 * time.Millisecond, 20_000, 2 * time.Second
		q := NewFront(1)
		var served, refusedLate atomic.Int64
		call := func() {
			began := time.Now()
			ctx, cancel := context.WithTimeout(t.Context(), timeout)
			defer cancel()
			if q.Refuses(ctx) {
				return
			}
			q.Resize(1) // as a connection does for each call
			switch err := q.Enter(ctx, 1); {
			case err == nil:
				time.Sleep(work)
				q.Leave(1)
				served.Add(1)
			case time.Since(began) > 0:
				refusedLate.Add(1)
			}
		}
		for range calls {
			go call()
			time.Sleep(time.Millisecond)
		}
		time.Sleep(timeout + work)
		if least := int64(calls * time.Millisecond / work); served.Load() < least || refusedLate.Load() > calls/20 {
			t.Errorf("of %d calls, %d were served, and %d refused after a wait", calls, served.Load(), refusedLate.Load())
		}

		time.Sleep(time.Hour) // the queue must not take this pause for slow progress
		served.Store(0)
		const burst = 90
		for range burst {
			go call()
		}
		time.Sleep(timeout)
		if got := served.Load(); got != burst {
			t.Errorf("after the overload, %d calls of a burst of %d were served", got, burst)
		}
	})
}

func TestPastStallRefusesNoBurst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := New(1)
		q.TryEnter(1)
		patient := startBurst(t, t.Context(), q, 1)
		time.Sleep(4 * time.Second)
		if err := enterWithin(t, q, time.Second); !errors.Is(err, ErrFull) {
			t.Fatalf("during the stall, a call got %v, want ErrFull", err)
		}
		q.Leave(1)
		if err := <-patient; err != nil {
			t.Fatal(err)
		}
		if burst := startBurst(t, t.Context(), q, 50); len(burst) > 0 {
			t.Errorf("%d calls of the burst were refused", len(burst))
		}
	})
}
