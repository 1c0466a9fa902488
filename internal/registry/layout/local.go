package layout

import (
	"context"
	"iter"

	"github.com/concord-kv/concord/kv"
)

// LocalStore reads and watches keys in the local state of one member. It works even if the cluster
// has no quorum.
type LocalStore struct{ kv.Store }

// Range reads at the level [kv.Eventual].
func (s LocalStore) Range(ctx context.Context, r kv.Range) (kv.RangeResult, error) {
	r.Level = kv.Eventual
	return s.Store.Range(ctx, r)
}

// Watch starts a watch that needs no leader and has no progress notifications.
func (s LocalStore) Watch(ctx context.Context, w kv.WatchRequest) iter.Seq2[kv.WatchBatch, error] {
	w.RequireLeader, w.Progress = false, 0
	return s.Store.Watch(ctx, w)
}
