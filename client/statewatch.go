package client

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"iter"
	"maps"
	"slices"

	"github.com/concord-kv/concord/internal/keys/keymirror"
	"github.com/concord-kv/concord/kv"
)

// stateWatch implements [FilteredWatch.Initial]. It is both the source and the copy of a follower: it reads only the
// matching keys, and stores their values only for [kv.WatchRequest.PrevKV].
type stateWatch struct {
	client *Client
	req    FilteredWatch
	filter *eventFilter
	yield  func(kv.WatchBatch, error) bool

	// known contains the matching keys as they were last yielded to the caller.
	known map[string]keyVersion
	// previous contains their values if the caller wants previous values, which a listing lacks. Otherwise it is nil.
	previous map[string]*kv.KeyValue
}

// keyVersion identifies one state of a key. With [FilteredWatch.Changed], revision is always 0.
type keyVersion struct {
	revision kv.Revision
	value    [sha256.Size]byte
}

func (c *Client) watchState(ctx context.Context, w FilteredWatch, f *eventFilter, yield func(kv.WatchBatch, error) bool) {
	if w.Start != 0 {
		const message = "a watch cannot start with the current state and at revision %d; omit one of them"
		yield(kv.WatchBatch{}, kv.Errorf(kv.InvalidArgument, message, w.Start))
		return
	}
	s := &stateWatch{client: c, req: w, filter: f, yield: yield, known: map[string]keyVersion{}}
	if w.PrevKV {
		s.previous = map[string]*kv.KeyValue{}
	}
	if err := keymirror.Run(ctx, s, keymirror.Request{Watch: w.WatchRequest, FailFast: true}, s); err != nil {
		yield(kv.WatchBatch{}, err)
	}
}

func (s *stateWatch) Range(ctx context.Context, r kv.Range) (kv.RangeResult, error) {
	if s.req.Where == "" {
		return s.client.Range(ctx, r)
	}
	res, err := s.client.Find(ctx, r, s.req.Where)
	return res.RangeResult, err
}

func (s *stateWatch) Watch(ctx context.Context, w kv.WatchRequest) iter.Seq2[kv.WatchBatch, error] {
	return s.client.watch(ctx, w, s.filter)
}

func (s *stateWatch) Keys() iter.Seq[string] { return maps.Keys(s.known) }

func (s *stateWatch) Compare(k *kv.KeyValue) (exists, same bool) {
	old, exists := s.known[string(k.Key)]
	return exists, exists && old == s.versionOf(k)
}

func (s *stateWatch) versionOf(k *kv.KeyValue) keyVersion {
	v := keyVersion{value: sha256.Sum256(k.Value)}
	if !s.req.Changed {
		v.revision = k.ModRevision
	}
	return v
}

func (s *stateWatch) Apply(ctx context.Context, b kv.WatchBatch, listing bool) error {
	if listing && s.req.Where != "" {
		if err := s.findUnmatched(ctx, b); err != nil {
			return err
		}
	}
	for i := range b.Events {
		s.record(&b.Events[i])
	}
	b.Events = slices.DeleteFunc(b.Events, func(ev kv.Event) bool {
		return ev.Type == kv.DeleteEvent && s.req.NoDelete || ev.Type == kv.PutEvent && s.req.NoPut && ev.Match != kv.MatchInitial
	})
	if b.More && len(b.Events) == 0 || s.yield(b, nil) {
		return nil
	}
	return keymirror.ErrStop
}

// record applies ev to the known keys, and adds a missing previous value to ev.
func (s *stateWatch) record(ev *kv.Event) {
	key := string(ev.KV.Key)
	ev.Prev = cmp.Or(ev.Prev, s.previous[key])
	if ev.Type == kv.DeleteEvent || ev.Match == kv.MatchLeave {
		delete(s.known, key)
		delete(s.previous, key)
		return
	}
	s.known[key] = s.versionOf(&ev.KV)
	if s.previous != nil {
		k := ev.KV
		k.Key, k.Value = []byte(key), bytes.Clone(k.Value) // the caller owns the event
		s.previous[key] = &k
	}
}

// Listed yields nothing. The first batch of the following watch is the empty batch that ends the listing.
func (*stateWatch) Listed(kv.Revision) error { return nil }

// findUnmatched changes the deletes of a listing into puts for the keys that still exist, but no longer match.
func (s *stateWatch) findUnmatched(ctx context.Context, b kv.WatchBatch) error {
	var keys [][]byte
	var deletes []*kv.Event
	for i := range b.Events {
		if ev := &b.Events[i]; ev.Type == kv.DeleteEvent {
			keys, deletes = append(keys, ev.KV.Key), append(deletes, ev)
		}
	}
	res, err := kv.GetKeys(ctx, s.client, b.Revision, keys...)
	for i, k := range res.KVs {
		if k != nil {
			deletes[i].Type, deletes[i].KV = kv.PutEvent, *k
		}
	}
	return err
}
