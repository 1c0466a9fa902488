package config

import (
	"context"
	"iter"

	"github.com/concord-kv/concord/internal/keys/keymirror"
	"github.com/concord-kv/concord/kv"
)

// View contains the keys that start with a prefix, at one revision.
type View struct {
	Revision kv.Revision
	// Keys contains the key-value pairs, indexed by key without the prefix. With the prefix "app/",
	// the key "app/port" is in Keys["port"].
	Keys map[string]kv.KeyValue
	// Changed contains the names of the keys that were written or deleted since the previous view,
	// in ascending order. In the first view, it contains all names.
	Changed []string
}

// Follow yields a view of the keys that start with prefix, and then a new view after each change.
// An empty prefix selects all keys. The next iteration modifies the view, so copy data that the
// program needs later. Unlike [Bind], Follow also yields the keys of locks and queues.
//
// If a revision that Follow needs has been compacted, it reads the keys again, and yields the
// difference as one change. It does the same if the cluster was restored or created again; the
// revision of the view can then decrease.
//
// While the store is unavailable, Follow waits. It yields other errors, such as
// [kv.ErrPermissionDenied], with a nil view, and then ends. It ends without an error when ctx ends.
func Follow(ctx context.Context, s kv.Store, prefix string) iter.Seq2[*View, error] {
	return follow(ctx, s, prefix, keymirror.Prefix(prefix, kv.Strong))
}

// follow is like [Follow], for the keys that r selects.
func follow(ctx context.Context, s kv.Store, prefix string, r keymirror.Request) iter.Seq2[*View, error] {
	return func(yield func(*View, error) bool) {
		for view, err := range keymirror.Views(ctx, s, prefix, r) {
			if !yield((*View)(view), err) {
				return
			}
		}
	}
}
