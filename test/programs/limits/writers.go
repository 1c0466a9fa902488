package main

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/kv"
)

// putTimeout is the time after which a put fails.
const putTimeout = 30 * time.Second

// writers are eight well-behaved clients that send puts continuously.
type writers struct {
	puts    atomic.Int64
	slowest atomic.Int64 // longest put in nanoseconds since the last check
	failed  atomic.Pointer[error]
	stop    func()

	// lastTime and lastPuts are the time and the put count at the last call of summary.
	lastTime time.Time
	lastPuts int64
}

func startWriters(ctx context.Context, m *member) (*writers, error) {
	c, err := client.New(client.Config{Endpoints: []string{m.ClientAddr}, Timeout: putTimeout})
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(ctx)
	w := &writers{lastTime: time.Now()}
	var group errgroup.Group
	for range 8 {
		group.Go(func() error { return w.write(ctx, c) })
	}
	w.stop = func() {
		cancel()
		_ = group.Wait() // check returns the error
		_ = c.Close()    // its calls have ended
	}
	return w, nil
}

// write sends up to 100 puts per second until ctx ends or a put fails.
func (w *writers) write(ctx context.Context, c *client.Client) error {
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
		start := time.Now()
		if _, err := kv.Put(ctx, c, "hot", make([]byte, 1<<10)); err != nil && ctx.Err() == nil {
			w.failed.Store(&err)
			return err
		}
		w.puts.Add(1)
		storeMax(&w.slowest, int64(time.Since(start)))
	}
}

// writeAsNewClient returns an error unless a new client can connect to the member and write.
func (m *member) writeAsNewClient(ctx context.Context) error {
	c, err := client.New(client.Config{Endpoints: []string{m.ClientAddr}, Timeout: putTimeout})
	if err != nil {
		return err
	}
	defer c.Close()
	if _, err := kv.Put(ctx, c, "new", "value"); err != nil {
		return fmt.Errorf("put of a new client: %w", err)
	}
	return nil
}

// storeMax sets v to n if n is larger.
func storeMax(v *atomic.Int64, n int64) {
	for old := v.Load(); n > old && !v.CompareAndSwap(old, n); old = v.Load() {
	}
}

// summary describes the puts since the last call.
func (w *writers) summary() string {
	puts, took := w.puts.Load(), time.Since(w.lastTime)
	text := fmt.Sprintf("%.0f puts per second, longest put %v", float64(puts-w.lastPuts)/took.Seconds(), time.Duration(w.slowest.Load()).Round(time.Millisecond))
	w.lastPuts, w.lastTime = puts, time.Now()
	return text
}

// check returns an error if a put has failed.
func (w *writers) check() error {
	if err := w.failed.Load(); err != nil {
		return fmt.Errorf("a put failed: %w", *err)
	}
	w.slowest.Store(0)
	return nil
}
