package sys_test

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord/internal/sys/workqueue"
)

func TestWorkQueueKeepsItsThroughputUnderOverload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const work, timeout, duration = 10 * time.Millisecond, time.Second, 30 * time.Second
		q := workqueue.New(1)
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

func TestWorkQueueOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := workqueue.New(2)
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
		wait("late", 2, 4*time.Second)
		wait("light", 1, time.Hour)
		time.Sleep(2 * time.Second)
		if q.TryEnter(1) {
			t.Error("a new call has overtaken the waiting ones")
		}
		q.Leave(1)
		got := []string{<-admitted, <-admitted, <-admitted}
		if want := []string{"heavy", "light", "late"}; !slices.Equal(got, want) {
			t.Errorf("got the order %v, want %v", got, want)
		}
		time.Sleep(time.Second)
		if !q.TryEnter(2) {
			t.Error("the queue is not empty at the end")
		}
	})
}
