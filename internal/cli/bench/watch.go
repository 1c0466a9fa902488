package bench

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord/kv"
)

// eventTimeout is the time within which all watches must receive the event of a put.
const eventTimeout = 30 * time.Second

// watches is the state of the benchmark "watch". Each client writes its own key, and each watch
// covers the keys of all clients.
type watches struct {
	*Data
	prefix  string
	writers []writer
	// running is canceled if a watch fails. Its cause is the error of that watch.
	running context.Context
}

type writer struct {
	// events counts the watch events for this writer's key, summed over all watches.
	events atomic.Int64
	// delivered receives a value when every watcher has received the event for this writer's latest
	// put.
	delivered chan struct{}
}

func prepareWatches(ctx context.Context, d *Data, clients int) (Call, func() error, error) {
	w := &watches{Data: d, prefix: d.Prefix + "watch/", writers: make([]writer, clients)}
	now, err := d.Stores[0].Range(ctx, kv.Range{Key: []byte(w.prefix)})
	if err != nil {
		return nil, nil, err
	}
	for i := range w.writers {
		w.writers[i].delivered = make(chan struct{}, 1)
	}
	running, stop := context.WithCancelCause(ctx)
	w.running = running
	var all sync.WaitGroup
	for i := range d.Watches {
		all.Go(func() { stop(w.receive(d.store(i), now.Revision+1)) })
	}
	end := func() error {
		stop(nil)
		all.Wait()
		return nil
	}
	return w.put, end, w.put(context.WithoutCancel(ctx), 0, 0) // waits until all watches exist
}

func (w *watches) receive(s kv.Store, start kv.Revision) error {
	for batch, err := range s.Watch(w.running, kv.WatchRequest{Key: []byte(w.prefix), End: kv.Prefix([]byte(w.prefix)), Start: start}) {
		if err != nil {
			return err
		}
		for i := range batch.Events {
			client, err := strconv.Atoi(string(batch.Events[i].KV.Key[len(w.prefix):]))
			if err != nil || client < 0 || client >= len(w.writers) || batch.Events[i].Type != kv.PutEvent {
				return errChanged
			}
			if writer := &w.writers[client]; writer.events.Add(1)%int64(w.Watches) == 0 {
				select {
				case writer.delivered <- struct{}{}:
				default:
					return errChanged
				}
			}
		}
	}
	return errors.New("a watch has ended")
}

func (w *watches) put(ctx context.Context, client int, _ int64) error {
	if _, err := kv.Put(ctx, w.store(client), w.prefix+strconv.Itoa(client), w.Value); err != nil {
		return err
	}
	select {
	case <-w.writers[client].delivered:
		return nil
	case <-w.running.Done():
		return context.Cause(w.running)
	case <-time.After(eventTimeout):
		return fmt.Errorf("the event of a put has not reached all watches within %v", eventTimeout)
	}
}
