package coord

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/kv"
)

// pollInterval is the time between two reads of the keys if the client must poll, because a limit
// on watches or streams has rejected its watch.
const pollInterval = time.Second

// waitEvent waits for the first event of a watch. It can also return nil without an event, so the
// caller must read the keys again. That happens after a compaction, or if a server limit rejects
// the watch.
func waitEvent(ctx context.Context, s kv.Watcher, w kv.WatchRequest) error {
	return waitBatch(retry.WithoutResume(ctx), s, w, func(b *kv.WatchBatch) bool { return len(b.Events) > 0 })
}

// waitAny calls all functions at once, and returns the first result.
func waitAny(ctx context.Context, waits []func(context.Context) error) error {
	if len(waits) == 1 {
		return waits[0](ctx)
	}
	ctx, cancel := context.WithCancel(ctx)
	first := make(chan error, len(waits))
	var watches sync.WaitGroup
	for _, wait := range waits {
		watches.Go(func() { first <- wait(ctx) })
	}
	err := <-first
	cancel()
	watches.Wait()
	return err
}

// waitBatch is like waitEvent, but waits for a batch for which wanted returns true.
func waitBatch(ctx context.Context, s kv.Watcher, w kv.WatchRequest, wanted func(*kv.WatchBatch) bool) error {
	for batch, err := range s.Watch(ctx, w) {
		switch {
		case errors.Is(err, kv.ErrCompacted):
			return nil
		case errors.Is(err, kv.ErrTooManyWatches), errors.Is(err, kv.ErrTooManyStreams):
			retry.SleepWhileOpen(ctx, s, pollInterval)
			return context.Cause(ctx)
		case err != nil:
			return err
		case wanted(&batch):
			return nil
		}
	}
	if ctx.Err() == nil {
		return kv.ErrUnavailable // the watch ended without an error
	}
	return context.Cause(ctx)
}
