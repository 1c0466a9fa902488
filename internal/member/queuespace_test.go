package member

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"testing"
	"time"

	"github.com/concord-kv/concord/coord"
	"github.com/concord-kv/concord/internal/member/memlimit"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/poll"
)

// The first job fails. It must not block the others, although its return to the queue is a write.
func TestQueueDrainsAtMemoryLimit(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		n := open(t, "data", withFS(new(vfs.Mem)), MemoryLimit(memlimit.Min), withHeap(func() int64 { return 0 }))
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		q := coord.NewQueue(n, "q", coord.RetryDelay(time.Hour, time.Hour), coord.Logger(slog.New(slog.DiscardHandler)))
		const jobs = 10
		for range jobs {
			_, err := q.Add(ctx, make([]byte, 64<<10))
			checkErr(t, "add a job", err, nil)
		}
		fill(t, n, 64<<10)
		poll.Until(t, "the member is full", func() bool { _, _, full := n.memory.Usage(); return full })
		_, err := q.Add(ctx, nil)
		checkErr(t, "add a job at the limit", err, kv.ErrNoMemory)
		received := 0
		err = q.Work(ctx, func(context.Context, *coord.Job) error {
			received++
			switch received {
			case 1:
				return errors.New("failed")
			case jobs:
				cancel()
			}
			return nil
		})
		checkErr(t, "work", err, context.Canceled)
		if left, err := q.Len(t.Context()); left != 1 || err != nil {
			t.Errorf("%d jobs are left (%v), want only the failed job", left, err)
		}
	})
}

// A full member has no memory for the copy that a move of a large job needs.
func TestLargeFailedJobDoesNotBlockQueue(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		for name, policy := range map[string]coord.Option{"delay": coord.RetryDelay(time.Hour, time.Hour), "dead": coord.MaxAttempts(1)} {
			var filled atomic.Pointer[Node]
			heap := func() int64 { // keeps the member exactly at its limit
				if n := filled.Load(); n != nil {
					return n.memory.Usable() - n.machine.MemoryBytes() + 1
				}
				return 0
			}
			n := open(t, "data", withFS(new(vfs.Mem)), MemoryLimit(memlimit.Min), withHeap(heap))
			q, failures := coord.NewQueue(n, name, policy, coord.Logger(slog.New(slog.DiscardHandler))), 0
			for _, size := range []int{machine.DirectBytes + 1, 0} {
				_, err := q.Add(ctx, make([]byte, size))
				checkErr(t, "add a job", err, nil)
				time.Sleep(time.Millisecond) // The queue orders jobs by the time at which they were added.
			}
			filled.Store(n)
			poll.Until(t, "the member is full", func() bool { _, _, full := n.memory.Usage(); return full })
			working, stop := context.WithCancel(ctx)
			err := q.Work(working, func(_ context.Context, j *coord.Job) error {
				if len(j.Data) > 0 {
					failures++
					return errors.New("failed")
				}
				stop()
				return nil
			})
			stop()
			checkErr(t, name, err, context.Canceled)
			if left, err := q.Len(t.Context()); failures != 1 || left != 1 || err != nil {
				t.Errorf("%s: %d failures and %d remaining jobs (%v), want one of each", name, failures, left, err)
			}
		}
	})
}
