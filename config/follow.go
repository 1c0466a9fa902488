package config

import (
	"bytes"
	"context"
	"errors"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/concord-kv/concord/internal/retry"
	"github.com/concord-kv/concord/kv"
)

// View contains the keys that start with a prefix, at one revision.
type View struct {
	Revision kv.Revision
	// Keys maps the names of the keys, without the prefix, to the keys.
	Keys map[string]kv.KeyValue
	// Changed contains the names of the keys that were written or deleted since the previous view,
	// in ascending order. In the first view, it contains all names.
	Changed []string
}

// Limits of the pause after a failed request. The pause doubles after each failure.
const (
	firstPause = 50 * time.Millisecond
	maxPause   = 2 * time.Second
)

const listPage = 5000

// Follow yields a view of the keys that start with prefix, and then a new view after each change. An
// empty prefix selects all keys. The next iteration modifies the view, so copy data that the program
// needs later.
//
// If the history that Follow needs has been compacted, it reads the keys again, and yields the
// difference as one change. While the store is unavailable, Follow waits. It yields other errors, such
// as [kv.ErrPermissionDenied], with a nil view, and then ends. It ends without an error when ctx ends.
func Follow(ctx context.Context, s kv.Store, prefix string) iter.Seq2[*View, error] {
	return follow(ctx, s, prefix, false)
}

// follow is like [Follow]. If the parameter single is true, it follows only the key that equals
// prefix. This key has the name "" in each [View].
func follow(ctx context.Context, s kv.Store, prefix string, single bool) iter.Seq2[*View, error] {
	return func(yield func(*View, error) bool) {
		f := follower{store: s, prefix: prefix, single: single, yield: yield, pause: firstPause}
		for ctx.Err() == nil {
			err := f.list(ctx)
			if err == nil && !f.stopped {
				err = f.watch(ctx)
			}
			switch {
			case f.stopped || ctx.Err() != nil:
				return
			case errors.Is(err, kv.ErrCompacted):
			case !retry.Temporary(err):
				yield(nil, err)
				return
			default:
				f.wait(ctx)
			}
		}
	}
}

// follower is one call of [Follow].
type follower struct {
	store   kv.Store
	prefix  string
	single  bool // follow only the key that is equal to prefix
	yield   func(*View, error) bool
	view    *View // nil before the first view
	pause   time.Duration
	stopped bool // the loop over the views has ended
}

func (f *follower) wait(ctx context.Context) {
	t := time.NewTimer(f.pause)
	defer t.Stop()
	select {
	case <-t.C:
	case <-ctx.Done():
	}
	f.pause = min(2*f.pause, maxPause)
}

// bounds returns the range of the keys to follow.
func (f *follower) bounds() (key, end []byte) {
	switch {
	case f.single:
		return []byte(f.prefix), nil
	case f.prefix == "":
		return []byte{0}, []byte{0}
	}
	return []byte(f.prefix), kv.Prefix([]byte(f.prefix))
}

// list reads all followed keys at one revision, and yields a [View] if any key has changed.
func (f *follower) list(ctx context.Context) error {
	next := &View{Keys: map[string]kv.KeyValue{}}
	r := kv.Range{Limit: listPage, NoCount: true}
	for r.Key, r.End = f.bounds(); ; {
		res, err := f.store.Range(ctx, r)
		if err != nil {
			return err
		}
		if r.Revision == 0 {
			r.Revision, next.Revision = res.Revision, res.Revision
		}
		for _, k := range res.KVs {
			next.Keys[strings.TrimPrefix(string(k.Key), f.prefix)] = k
		}
		if !res.More || len(res.KVs) == 0 {
			break
		}
		r.Key = append(bytes.Clone(res.KVs[len(res.KVs)-1].Key), 0)
	}
	f.pause = firstPause
	if f.view != nil && next.Revision < f.view.Revision {
		return kv.ErrUnavailable // an outdated member has responded
	}
	for name, k := range next.Keys { // the order does not matter: show sorts the names
		if f.view == nil || f.view.Keys[name].ModRevision != k.ModRevision {
			next.Changed = append(next.Changed, name)
		}
	}
	first := f.view == nil
	if !first {
		for name := range f.view.Keys { // the order does not matter: show sorts the names
			if _, exists := next.Keys[name]; !exists {
				next.Changed = append(next.Changed, name)
			}
		}
	}
	f.view = next
	if first || len(next.Changed) > 0 {
		f.show()
	}
	return nil
}

func (f *follower) show() {
	slices.Sort(f.view.Changed)
	f.view.Changed = slices.Compact(f.view.Changed)
	f.stopped = !f.yield(f.view, nil)
}

// watchProgress is the interval between progress notifications. A failed watch resumes at the
// revision of the last notification. This revision is recent, so it has rarely been compacted.
const watchProgress = 10 * time.Second

// watch keeps f.view up to date. It restarts the watch after a temporary error, and returns after a
// permanent error.
func (f *follower) watch(ctx context.Context) error {
	w := kv.WatchRequest{Progress: watchProgress, RequireLeader: true}
	w.Key, w.End = f.bounds()
	for {
		w.Start = f.view.Revision + 1
		err := f.apply(ctx, w)
		if f.stopped || ctx.Err() != nil || !retry.Temporary(err) {
			return err
		}
		f.wait(ctx)
	}
}

// apply runs one watch, and updates f.view with its events.
func (f *follower) apply(ctx context.Context, w kv.WatchRequest) error {
	for batch, err := range f.store.Watch(ctx, w) {
		if err != nil {
			return err
		}
		f.pause = firstPause
		f.view.Changed = nil
		for _, ev := range batch.Events {
			name := strings.TrimPrefix(string(ev.KV.Key), f.prefix)
			f.view.Changed = append(f.view.Changed, name)
			if ev.Type == kv.DeleteEvent {
				delete(f.view.Keys, name)
			} else {
				f.view.Keys[name] = ev.KV
			}
		}
		f.view.Revision = max(f.view.Revision, batch.Revision)
		if len(batch.Events) > 0 {
			f.show()
			if f.stopped {
				return nil
			}
		}
	}
	return kv.ErrUnavailable // the watch has ended without an error, although ctx has not ended
}
