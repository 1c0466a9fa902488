package cluster

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/kv"
)

// Writes puts new keys and records those that the cluster acknowledges. The zero value is ready to
// use, and all methods are safe for concurrent use.
type Writes struct {
	started atomic.Int64

	mu    sync.Mutex
	acked []string
}

// Put writes a new key, whose value is its name.
func (w *Writes) Put(ctx context.Context, c *client.Client) error {
	key := fmt.Sprintf("write/%08d", w.started.Add(1))
	if _, err := kv.Put(ctx, c, key, []byte(key)); err != nil {
		return err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.acked = append(w.acked, key)
	return nil
}

// Clone returns a copy that contains the writes which were acknowledged so far.
func (w *Writes) Clone() *Writes {
	clone := &Writes{acked: slices.Clone(w.keys())}
	clone.started.Store(w.started.Load())
	return clone
}

// Acknowledged returns the number of successful writes.
func (w *Writes) Acknowledged() int { return len(w.keys()) }

func (w *Writes) keys() []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.acked
}

// Check reads the written keys through c. It returns an error if a write that was acknowledged
// before the call is missing.
func (w *Writes) Check(ctx context.Context, c *client.Client) error {
	acked := w.keys()
	got, err := c.Range(ctx, kv.Range{Key: []byte("write/"), End: []byte("write0")})
	if err != nil {
		return err
	}
	values := map[string]string{}
	for _, k := range got.KVs {
		values[string(k.Key)] = string(k.Value)
	}
	for _, key := range acked {
		if values[key] != key {
			return fmt.Errorf("acknowledged write lost: key %s has value %q, want %q", key, values[key], key)
		}
	}
	return nil
}
