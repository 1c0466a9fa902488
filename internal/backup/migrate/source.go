package migrate

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/concord-kv/concord/internal/backup/migrate/etcdfile"
	"github.com/concord-kv/concord/internal/keys/keymirror"
	"github.com/concord-kv/concord/internal/keys/pager"
	"github.com/concord-kv/concord/kv"
)

// Source provides the keys and leases to copy, at one revision.
type Source interface {
	// Revision returns the revision of the source.
	Revision() kv.Revision
	// Count returns the number of keys in a range.
	Count(ctx context.Context, key, end []byte) (int64, error)
	// Page returns the first r.Limit keys of a range. All calls read at the same revision,
	// [Source.Revision].
	Page(ctx context.Context, r kv.Range) (kv.RangeResult, error)
	// Leases returns the current leases, ordered by ID.
	Leases(ctx context.Context) ([]kv.LeaseResult, error)
}

type storeSource struct {
	kv.Store
	rev kv.Revision
}

// FromStore returns a source that reads the current revision of a running store. Reads
// fail after the store has compacted this revision.
func FromStore(ctx context.Context, s kv.Store) (Source, error) { return FromPrefix(ctx, s, nil) }

// FromPrefix is like [FromStore], but needs only the permission to read the keys with a prefix.
func FromPrefix(ctx context.Context, s kv.Store, prefix []byte) (Source, error) {
	res, err := s.Range(ctx, kv.Range{Key: pager.Prefix(prefix).Key, KeysOnly: true})
	if err != nil {
		return nil, err
	}
	return &storeSource{Store: s, rev: res.Revision}, nil
}

// latestSource returns the source at its current revision.
func (c *Copier) latestSource(ctx context.Context) (Source, error) {
	source, running := c.plan.From.(*storeSource)
	if !running {
		return c.plan.From, nil
	}
	latest, err := FromPrefix(ctx, source.Store, c.plan.Prefix)
	if err == nil && latest.Revision() < c.sum.Revision {
		err = keymirror.ErrReplaced
	}
	if err != nil {
		return nil, fmt.Errorf("read the source: %w", err)
	}
	return latest, nil
}

// advanceSource makes the Copier read the current revision of the source from now on.
func (c *Copier) advanceSource(ctx context.Context) error {
	latest, err := c.latestSource(ctx)
	if err != nil {
		return err
	}
	c.plan.From = latest
	c.step.source = latest
	return nil
}

func (l *storeSource) Revision() kv.Revision { return l.rev }

func (l *storeSource) Count(ctx context.Context, key, end []byte) (int64, error) {
	res, err := l.Range(ctx, kv.Range{Key: key, End: end, Revision: l.rev, CountOnly: true})
	return res.Count, err
}

func (l *storeSource) Page(ctx context.Context, r kv.Range) (kv.RangeResult, error) {
	r.Revision = l.rev
	res, err := l.Range(ctx, r)
	if errors.Is(err, kv.ErrCompacted) {
		err = kv.Errorf(kv.OutOfRange, "the source compacted revision %d during the copy; "+
			"start the copy again, it will continue with the remaining keys: %w", l.rev, err)
	}
	return res, err
}

// maxParallelCalls is the maximum number of concurrent calls to read, create or renew leases.
const maxParallelCalls = 32

func (l *storeSource) Leases(ctx context.Context) ([]kv.LeaseResult, error) {
	list, err := l.Store.Leases(ctx)
	if err != nil {
		return nil, err
	}
	return lookUpLeases(ctx, l.Store, list.IDs)
}

// lookUpLeases returns those of the leases that exist. It needs no permission for their keys.
func lookUpLeases(ctx context.Context, store kv.Leaser, ids []kv.LeaseID) ([]kv.LeaseResult, error) {
	found := make([]kv.LeaseResult, len(ids))
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(maxParallelCalls)
	for i, id := range ids {
		group.Go(func() (err error) {
			found[i], err = store.TimeToLive(ctx, id, false)
			if errors.Is(err, kv.ErrLeaseNotFound) {
				err = nil // ended in the meantime
			}
			return err
		})
	}
	err := group.Wait()
	return slices.DeleteFunc(found, func(l kv.LeaseResult) bool { return l.ID == 0 }), err
}

type fileSource struct{ *etcdfile.File }

// FromFile returns a source that reads an etcd database file. The file must remain open.
func FromFile(f *etcdfile.File) Source { return fileSource{File: f} }

func (f fileSource) Revision() kv.Revision { return f.File.Revision }

func (f fileSource) bounds(key, end []byte) (from, to int) {
	return bounds(f.Search, f.Len(), key, end)
}

// bounds returns the indexes [from, to) of the key range from key to end in a sorted list of n
// keys. The function search must return the index of the first key that is not less than its
// argument.
func bounds(search func(key []byte) int, n int, key, end []byte) (from, to int) {
	from = search(key)
	to = n
	switch {
	case len(end) == 0:
		to = search(append(bytes.Clone(key), 0))
	case !kv.FromKey(end):
		to = search(end)
	}
	return from, max(from, to)
}

func (f fileSource) Count(_ context.Context, key, end []byte) (int64, error) {
	from, to := f.bounds(key, end)
	return int64(to - from), nil
}

func (f fileSource) Page(_ context.Context, r kv.Range) (res kv.RangeResult, err error) {
	from, to := f.bounds(r.Key, r.End)
	until := min(to, from+int(r.Limit))
	for i := from; i < until; i++ {
		k, err := f.Key(i)
		if err != nil {
			return kv.RangeResult{}, err
		}
		res.KVs = append(res.KVs, k)
	}
	res.More = until < to
	return res, nil
}

func (f fileSource) Leases(context.Context) ([]kv.LeaseResult, error) { return f.File.Leases, nil }
