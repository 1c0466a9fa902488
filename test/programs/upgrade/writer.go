package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/cluster"
)

// writers is the number of concurrent writes.
const writers = 8

// writer writes new keys through all members until its function stop is called. Its client retries
// a failed write until the timeout of this write expires.
type writer struct {
	stop func()

	mu      sync.Mutex
	acked   []string      // keys of the acknowledged writes
	failed  []error       // errors of the other writes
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
	for i := range writers {
		running.Go(func() { w.write(ctx, c, i) })
	}
	w.stop = sync.OnceFunc(func() {
		cancel()
		running.Wait()
		_ = c.Close() // its calls have ended
	})
	return w, nil
}

func (w *writer) write(ctx context.Context, c *client.Client, number int) {
	for i := 0; ctx.Err() == nil; i++ {
		key, start := fmt.Sprintf("write/%d/%06d", number, i), time.Now()
		_, err := kv.Put(ctx, c, key, []byte(key))
		w.mu.Lock()
		if err == nil {
			w.acked, w.longest = append(w.acked, key), max(w.longest, time.Since(start))
		} else if ctx.Err() == nil {
			w.failed = append(w.failed, err)
		}
		w.mu.Unlock()
	}
}

// check returns an error if a write failed, or if a member does not return a write. Call it after stop.
func (w *writer) check(ctx context.Context, members []*cluster.Member) error {
	if len(w.acked) == 0 {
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
	fmt.Printf("each of the %d members returns all %d writes; no write failed, and the longest took %v\n", len(members), len(w.acked), w.longest.Round(time.Millisecond))
	return nil
}

func (w *writer) checkMember(ctx context.Context, m *cluster.Member) error {
	c, err := client.New(client.Config{Endpoints: []string{m.ClientAddr}, Timeout: timeout})
	if err != nil {
		return err
	}
	defer c.Close()
	got, err := c.Range(ctx, kv.Range{Key: []byte("write/"), End: []byte("write0")})
	if err != nil {
		return err
	}
	values := map[string]string{}
	for _, k := range got.KVs {
		values[string(k.Key)] = string(k.Value)
	}
	for _, key := range w.acked {
		if values[key] != key {
			return fmt.Errorf("acknowledged write lost: key %s has value %q, want %q", key, values[key], key)
		}
	}
	return nil
}
