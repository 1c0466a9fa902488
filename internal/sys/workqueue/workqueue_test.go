package workqueue

import (
	"context"
	"errors"
	"sync"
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
