package kvstream

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestWorkersAreReusedAndEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stopping, stop := context.WithCancel(t.Context())
		var goroutines atomic.Int64
		w := newWorkers(stopping, func(f func()) {
			goroutines.Add(1)
			go func() {
				defer goroutines.Add(-1)
				f()
			}()
		})
		start := func(tasks int) {
			for range tasks {
				w.run(func() { time.Sleep(time.Millisecond) })
			}
		}
		check := func(when string, after time.Duration, want int64) {
			time.Sleep(after)
			synctest.Wait()
			if got := goroutines.Load(); got != want {
				t.Errorf("%s: %d goroutines, want %d", when, got, want)
			}
		}
		start(maxIdleWorkers + 10)
		check("after many tasks", time.Millisecond, maxIdleWorkers)
		start(10)
		check("during further tasks", 0, maxIdleWorkers)
		check("after the idle time", maxIdleTime, 0)
		start(10)
		check("after new tasks", time.Millisecond, 10)
		start(1)
		stop()
		check("after the stop", time.Millisecond, 0)
	})
}
