package keymirror

import (
	"bytes"
	"context"
	"iter"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/concord-kv/concord/internal/keys/digest"
	"github.com/concord-kv/concord/internal/keys/pager"
	"github.com/concord-kv/concord/kv"
)

// View contains the keys under a watched prefix, at one revision. The public type config.View has
// the same fields.
type View struct {
	Revision kv.Revision
	// Keys contains each key with its value and metadata. The map key is the key's name without the
	// watched prefix.
	Keys map[string]kv.KeyValue
	// Changed contains the sorted names of the keys that were written or deleted since the previous
	// view.
	Changed []string
}

// progress is the interval between progress notifications. A failed watch resumes at the revision
// of the last notification. This revision is recent, so it has rarely been compacted.
const progress = 30 * time.Second

// Prefix returns a [Request] to mirror all keys with the given prefix. With the level
// [kv.Eventual], mirroring works without a quorum.
func Prefix(prefix string, level kv.ReadLevel) Request {
	keys := pager.Prefix(prefix)
	interval := progress - rand.N(progress/10) // a change restarts the interval of all its followers at once
	return Request{Level: level, Watch: kv.WatchRequest{Key: keys.Key, End: keys.End, Progress: interval, RequireLeader: level != kv.Eventual}}
}

// Views yields the keys that r selects: first their current state, and then the state after each
// change. All these keys must start with prefix. Each iteration reuses the same [View]. After a
// failure, Views yields nil and the error.
func Views(ctx context.Context, s Source, prefix string, r Request) iter.Seq2[*View, error] {
	return func(yield func(*View, error) bool) {
		c := &viewCopy{prefix: prefix, yield: yield, view: View{Keys: map[string]kv.KeyValue{}}}
		if err := Run(ctx, s, r, c); err != nil {
			yield(nil, err)
		}
	}
}

// viewCopy is a [Copy] that keeps the watched keys and values in memory, and yields them as a
// [View]. It yields nothing until it has received all existing keys.
type viewCopy struct {
	prefix string
	yield  func(*View, error) bool
	view   View
	shown  bool // the first view was yielded
}

func (c *viewCopy) Keys() iter.Seq[string] {
	return func(yield func(string) bool) {
		for name := range c.view.Keys { // the order has no effect
			if !yield(c.prefix + name) {
				return
			}
		}
	}
}

func (c *viewCopy) Compare(k *kv.KeyValue) (exists, same bool) {
	old, exists := c.view.Keys[string(k.Key[len(c.prefix):])]
	return exists, exists && sameKey(&old, k)
}

// sameKey compares the fields that [digest.WholeKeys] covers, except for the name.
func sameKey(a, b *kv.KeyValue) bool {
	return a.ModRevision == b.ModRevision && a.CreateRevision == b.CreateRevision && a.Lease == b.Lease && bytes.Equal(a.Value, b.Value)
}

func (c *viewCopy) Digest(key string) digest.Sum {
	k := c.view.Keys[key[len(c.prefix):]]
	return digest.Of(&k, digest.WholeKeys)
}

func (c *viewCopy) Apply(_ context.Context, b kv.WatchBatch, listing bool) error {
	for i := range b.Events {
		ev := &b.Events[i]
		name := string(ev.KV.Key[len(c.prefix):])
		if c.shown {
			c.view.Changed = append(c.view.Changed, name)
		}
		if ev.Type == kv.DeleteEvent {
			delete(c.view.Keys, name)
		} else {
			c.view.Keys[name] = ev.KV
		}
	}
	if listing {
		return nil
	}
	return c.Listed(max(c.view.Revision, b.Revision))
}

func (c *viewCopy) Listed(rev kv.Revision) error {
	v := &c.view
	v.Revision = rev
	if !c.shown {
		v.Changed = slices.Collect(maps.Keys(v.Keys))
	} else if len(v.Changed) == 0 {
		return nil
	}
	slices.Sort(v.Changed)
	v.Changed, c.shown = slices.Compact(v.Changed), true
	if !c.yield(v, nil) {
		return ErrStop
	}
	v.Changed = nil
	return nil
}
