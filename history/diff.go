package history

import (
	"bytes"
	"context"
	"errors"

	"github.com/concord-kv/concord/internal/keys/pager"
	"github.com/concord-kv/concord/kv"
)

// DiffRequest selects a range of keys, and the two revisions at which these keys are compared.
type DiffRequest struct {
	// Key and End select the keys, see [kv.Range]. Keys below [kv.ReservedPrefix] are omitted,
	// unless Key starts with this prefix.
	Key, End []byte
	// From and To are the revisions of the old and the new state. To can be 0 for the latest
	// revision.
	From, To kv.Revision
	// Limit is the maximum number of keys in the result, including keys whose state is unknown; 0
	// means no limit. If Limit is set, the result also ends when its size reaches
	// [kv.HistoryPageBytes].
	Limit int
	// Start is nil for the first page of the result. To get the next page, set it to
	// [Difference.Next] of the previous page.
	Start []byte
	// Reserve is called as the result grows, with its total size in bytes. It can return an error
	// to limit the memory use. If it is nil, there is no limit.
	Reserve func(bytes int64) error
}

// Difference is the result of [Diff].
type Difference struct {
	From, To kv.Revision
	// Changes contains the keys whose value, lease or TTL differs, in key order.
	Changes []Change
	// Unknown contains the keys whose old or new state cannot be determined from the recorded
	// history.
	Unknown []kv.UnknownKey
	// Gaps contains the ranges of revisions that are missing from the history and can affect the
	// result. A key that was deleted at such a revision can be missing from the result.
	Gaps []kv.HistoryGap
	// Next is the key at which the next page starts if [DiffRequest.Limit] was reached. Otherwise
	// it is nil.
	Next []byte
	// Hidden counts the keys that were left out of the result because they start with
	// [kv.ReservedPrefix].
	Hidden int
}

// Diff compares two states of a range of keys. It needs the journal only for compacted revisions.
func Diff(ctx context.Context, s Store, r DiffRequest) (Difference, error) {
	if r.From < 1 || r.To < 0 {
		return Difference{}, kv.Errorf(kv.InvalidArgument, "invalid revision: the first revision is 1")
	}
	d, memory := Difference{From: r.From}, budget{reserve: r.Reserve}
	var err error
	d.To, d.Gaps, err = compareStates(ctx, s, r, func(c Change, unknown kv.Omission) (bool, error) {
		if isHidden(c.Key, r.Key) {
			d.Hidden++
			return true, nil
		}
		if r.Limit > 0 && (len(d.Changes)+len(d.Unknown) >= r.Limit || memory.total >= kv.HistoryPageBytes) {
			d.Next = c.Key
			return false, nil
		}
		if unknown != 0 {
			d.Unknown = append(d.Unknown, kv.UnknownKey{Key: c.Key, Reason: unknown})
		} else {
			d.Changes = append(d.Changes, c)
		}
		return true, memory.add(c.size())
	})
	return d, err
}

// compareStates compares the keys at the revisions r.From and r.To. It calls visit for each key
// that differs, or whose state is unknown. It stops when visit returns false or an error.
//
// visit receives copies, so keeping one key does not keep a whole range response in memory.
func compareStates(
	ctx context.Context, s Store, r DiffRequest, visit func(c Change, unknown kv.Omission) (more bool, err error),
) (to kv.Revision, gaps []kv.HistoryGap, err error) {
	first := r.Key
	if bytes.Compare(r.Start, first) > 0 && len(r.End) > 0 {
		first = r.Start
	}
	before, after := newCursor(s, first, r.End, r.From), newCursor(s, first, r.End, r.To)
	for more := true; more; {
		if err := after.fill(ctx); err != nil {
			return 0, nil, err
		}
		if err := before.fill(ctx); err != nil {
			return 0, nil, err
		}
		key := before.key()
		if other := after.key(); key == nil || other != nil && bytes.Compare(other, key) < 0 {
			key = other
		}
		if key == nil {
			break
		}
		old, oldUnknown := before.take(key)
		now, nowUnknown := after.take(key)
		if unknown := max(oldUnknown, nowUnknown); unknown != 0 || !equal(old, now) {
			key = bytes.Clone(key)
			if more, err = visit(Change{key, clone(old, key), clone(now, key)}, unknown); err != nil {
				return 0, nil, err
			}
		}
	}
	return after.pages.Rest.Revision, addGaps(after.gaps, before.gaps), nil
}

func clone(k *kv.KeyValue, key []byte) *kv.KeyValue {
	if k == nil {
		return nil
	}
	copied := *k
	copied.Key, copied.Value = key, bytes.Clone(k.Value)
	return &copied
}

// cursor reads a range at one revision in key order: from memory, or from the journal if the
// revision is compacted.
type cursor struct {
	journal   kv.History
	pages     pager.Pager
	compacted bool
	done      bool

	kvs     []kv.KeyValue // the rest of the current page
	unknown []kv.UnknownKey
	gaps    []kv.HistoryGap
}

func newCursor(s Store, key, end []byte, rev kv.Revision) *cursor {
	return &cursor{journal: s, pages: pager.Pager{Store: s, Rest: kv.Range{Key: key, End: end, Revision: rev}}}
}

// fill reads pages until the cursor has a key or is at the end.
func (c *cursor) fill(ctx context.Context) error {
	for rest := &c.pages.Rest; !c.done && c.key() == nil; {
		if !c.compacted {
			page, err := c.pages.Next(ctx, 0)
			c.compacted = errors.Is(err, kv.ErrCompacted)
			if err != nil && !c.compacted {
				return err
			}
			c.kvs, c.done = page.KVs, !c.compacted && !page.More
			continue
		}
		page, err := c.journal.RangeAt(ctx, kv.PastRange{Key: rest.Key, End: rest.End, Revision: rest.Revision, Limit: kv.MaxHistoryLimit})
		if err != nil {
			return err
		}
		c.kvs, c.unknown, c.gaps = page.KVs, page.Unknown, addGaps(c.gaps, page.Gaps)
		rest.Key, c.done = page.Next, page.Next == nil
	}
	return nil
}

// key returns the next key of the current page, or nil.
func (c *cursor) key() []byte {
	switch {
	case len(c.unknown) > 0 && (len(c.kvs) == 0 || bytes.Compare(c.unknown[0].Key, c.kvs[0].Key) < 0):
		return c.unknown[0].Key
	case len(c.kvs) > 0:
		return c.kvs[0].Key
	}
	return nil
}

// take returns the key's state, or the reason why it is unknown, and advances the cursor. Both
// results are zero if the key does not exist.
//
// The key must not come after the cursor's current key.
func (c *cursor) take(key []byte) (k *kv.KeyValue, unknown kv.Omission) {
	switch {
	case len(c.kvs) > 0 && bytes.Equal(c.kvs[0].Key, key):
		k, c.kvs = &c.kvs[0], c.kvs[1:]
	case len(c.unknown) > 0 && bytes.Equal(c.unknown[0].Key, key):
		unknown, c.unknown = c.unknown[0].Reason, c.unknown[1:]
	}
	return k, unknown
}
