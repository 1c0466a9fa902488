package search

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord/kv"
)

// watchAll watches all keys for a random time and records the events. It starts at the revision at
// which the previous watch stopped.
func (c *client) watchAll(ctx context.Context, conn connection, next *atomic.Int64) error {
	request := kv.WatchRequest{Key: []byte{0}, End: []byte{0}, Start: kv.Revision(next.Load())}
	record := c.watch(ctx, conn, request, func(b watchBatch) {
		if len(b.changes) > 0 {
			next.Store(int64(b.changes[len(b.changes)-1].revision) + 1)
		}
	})
	next.Store(max(next.Load(), int64(record.compacted)+1))
	c.history.update(func() { c.history.watches = append(c.history.watches, record) })
	return nil
}

// watchKey watches one key from the current revision and records the events. Sometimes it chooses a
// key that never changes, and sometimes it reads the events slowly.
func (c *client) watchKey(ctx context.Context, conn connection) error {
	key, delay := pick(c.rng, "idle", pick(c.rng, c.keys...)), pick(c.rng, 0, upTo(c.rng, 3*time.Second))
	var restores int64
	if conn.process != nil {
		restores = conn.process.restores.Load()
	}
	record := c.watch(ctx, conn, kv.WatchRequest{Key: []byte(key)}, func(watchBatch) { sleep(ctx, delay) })
	sawAll := conn.process != nil && conn.process.restores.Load() == restores
	c.history.update(func() {
		c.history.keyWatches = append(c.history.keyWatches, keyWatch{watchRecord: record, key: key, memberSawAll: sawAll})
	})
	return nil
}

// watch runs a watch for a random time and returns the received events. It randomly enables
// periodic progress notifications and explicit progress requests.
func (c *client) watch(ctx context.Context, conn connection, request kv.WatchRequest, received func(watchBatch)) watchRecord {
	var asker sync.WaitGroup
	defer asker.Wait()
	ctx, cancel := context.WithTimeout(ctx, upTo(c.rng, 15*time.Second))
	defer cancel()
	request.Progress = pick(c.rng, 0, time.Second)
	if pick(c.rng, false, true) {
		requests, interval := make(chan struct{}), 100*time.Millisecond+upTo(c.rng, 2*time.Second)
		request.ProgressRequests = requests
		asker.Go(func() { askProgress(ctx, requests, interval) })
	}
	record := watchRecord{member: conn.name(), start: request.Start}
	for batch, err := range conn.Watch(ctx, request) {
		if !conn.isTrusted() {
			break
		}
		if compacted, ok := errors.AsType[*kv.CompactedError](err); ok {
			c.report.count("a compaction has ended a watch")
			record.compacted = compacted.Compacted
		}
		if err != nil {
			break
		}
		if len(batch.Events) == 0 && len(record.batches) > 0 && request.Progress == 0 {
			c.report.count("a progress request was answered")
		}
		recorded := watchBatch{revision: batch.Revision}
		for _, e := range batch.Events {
			changed := changeOf(e.KV)
			changed.deleted = e.Type == kv.DeleteEvent
			recorded.changes = append(recorded.changes, changed)
		}
		record.batches = append(record.batches, recorded)
		received(recorded)
	}
	return record
}

func askProgress(ctx context.Context, requests chan<- struct{}, interval time.Duration) {
	for sleep(ctx, interval) {
		select {
		case requests <- struct{}{}:
		case <-ctx.Done():
		}
	}
}
