package member

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"time"

	"github.com/concord-kv/concord/coord"
	"github.com/concord-kv/concord/internal/member/memlimit"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/poll"
)

// The first job fails. It must not block the others, although its return to the queue is a write.
func TestQueueDrainsAtMemoryLimit(t *testing.T) {
	t.Parallel()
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
}
