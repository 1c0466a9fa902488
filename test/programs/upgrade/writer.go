package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/test/harness/cluster"
)

// writers is the number of concurrent writes.
const writers = 8

// writePause slows down each writer. Under full load, the test takes minutes on a busy machine.
const writePause = 40 * time.Millisecond

// writer keeps writing new keys through all members until stop is called. Each failed write is
// retried until its timeout.
type writer struct {
	stop   func()
	writes cluster.Writes

	mu      sync.Mutex
	failed  []error       // errors of the writes that were not acknowledged
	longest time.Duration // of the acknowledged writes
}

func startWriter(ctx context.Context, members []*cluster.Member) (*writer, error) {
	var endpoints []string
	for _, m := range members {
		endpoints = append(endpoints, m.ClientAddr)
	}
	c, err := client.New(client.Config{Endpoints: endpoints, Timeout: 5 * time.Second})
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(ctx)
	w := &writer{}
	var running sync.WaitGroup
	for range writers {
		running.Go(func() { w.write(ctx, c) })
	}
	w.stop = sync.OnceFunc(func() {
		cancel()
		running.Wait()
		_ = c.Close() // its calls have ended
	})
	return w, nil
}

func (w *writer) write(ctx context.Context, c *client.Client) {
	for cluster.Pause(ctx, writePause) == nil {
		start := time.Now()
		err := w.writes.Put(ctx, c)
		w.mu.Lock()
		if err == nil {
			w.longest = max(w.longest, time.Since(start))
		} else if ctx.Err() == nil {
			w.failed = append(w.failed, err)
		}
		w.mu.Unlock()
	}
}

// check returns an error if a write has failed, or if an acknowledged write cannot be read back
// from every member. Call it after w.stop.
func (w *writer) check(ctx context.Context, members []*cluster.Member) error {
	if w.writes.Acknowledged() == 0 {
		return errors.New("no write was acknowledged during the upgrade")
	}
	if len(w.failed) > 0 {
		return fmt.Errorf("%d writes failed; first error: %w", len(w.failed), w.failed[0])
	}
	for _, m := range members {
		if err := w.checkMember(ctx, m); err != nil {
			return fmt.Errorf("cannot read the recorded writes from %s: %w", m.Name, err)
		}
	}
	fmt.Printf("each of the %d members returns all %d writes; no write failed, and the longest took %v\n", len(members), w.writes.Acknowledged(), w.longest.Round(time.Millisecond))
	return nil
}

func (w *writer) checkMember(ctx context.Context, m *cluster.Member) error {
	c, err := client.New(client.Config{Endpoints: []string{m.ClientAddr}, Timeout: timeout})
	if err != nil {
		return err
	}
	defer c.Close()
	return w.writes.Check(ctx, c)
}
