package config

import (
	"context"
	"errors"

	"github.com/concord-kv/concord/internal/keys/keymirror"
	"github.com/concord-kv/concord/internal/keys/pager"
	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/kv"
)

// guard decodes the successive views of a binding. It keeps a deleted prefix or an empty new
// cluster from resetting a program to its defaults. The deletion of the last single key is a normal
// change.
type guard[T any] struct {
	source source
	decode func(*View) (T, error)

	usesKeys bool         // the last valid value was decoded from at least one key
	withKeys *View        // the last view that had keys, valid or not
	cluster  kv.ClusterID // of withKeys; 0 if unknown
	lost     bool         // the keys of withKeys are known to be lost
}

// value returns the value of v, which was read from the given cluster (0: unknown).
func (g *guard[T]) value(ctx context.Context, v *View, cluster kv.ClusterID) (value T, err error) {
	if len(v.Keys) > 0 {
		g.withKeys, g.cluster, g.lost = v, cluster, false
	} else if g.isLoss(ctx, v, cluster) {
		return value, g.source.goneError()
	}
	value, err = g.decode(v)
	if err == nil {
		g.usesKeys = len(v.Keys) > 0
	}
	return value, err
}

// isLoss reports whether the binding must reject a view without keys.
func (g *guard[T]) isLoss(ctx context.Context, empty *View, cluster kv.ClusterID) bool {
	if !g.usesKeys || g.source.single {
		return false
	}
	otherCluster := cluster != 0 && g.cluster != 0 && cluster != g.cluster
	if g.lost || otherCluster {
		return true
	}
	err := retry.Do(ctx, retry.Backoff{}, func() (err error) {
		g.lost, err = g.source.wereLost(ctx, g.withKeys, empty.Revision)
		return err
	})
	return g.lost || err != nil
}

func (s source) goneError() error {
	return kv.Errorf(kv.NotFound, "config: all settings of %q are gone: %w", s.prefix, kv.ErrKeyNotFound)
}

// wereLost reports why the keys of last are missing at the revision empty: true if several keys
// have vanished at one revision, or if the store never had them.
func (s source) wereLost(ctx context.Context, last *View, empty kv.Revision) (bool, error) {
	if empty <= last.Revision {
		return true, nil
	}
	stored, err := s.readAt(ctx, last.Revision)
	if err != nil {
		return false, err
	}
	if stored != nil && !sameKeys(last, stored) {
		return true, nil
	}
	// A slow or stopped copy skips revisions, but must decide like the others. So search for the
	// revision before the prefix became empty. If it has missed several such events, any one
	// counts.
	before, keys := last.Revision, len(last.Keys)
	for empty-before > 1 {
		middle := before + (empty-before)/2
		v, err := s.readAt(ctx, middle)
		switch {
		case err != nil:
			return false, err
		case v == nil:
			before = middle
		case len(v.Keys) > 0:
			before, keys = middle, len(v.Keys)
		default:
			empty = middle
		}
	}
	return keys > 1, nil
}

// readAt returns the settings at a past revision, or nil if it is compacted.
func (s source) readAt(ctx context.Context, revision kv.Revision) (*View, error) {
	past := pager.ReaderFunc(func(ctx context.Context, r kv.Range) (kv.RangeResult, error) {
		r.Revision = revision
		return s.store.Range(ctx, r)
	})
	v, err := s.read(ctx, keymirror.NewSnapshot(past))
	if errors.Is(err, kv.ErrCompacted) {
		return nil, nil
	}
	return v, err
}
