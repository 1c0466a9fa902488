package client

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"maps"
	"slices"

	"github.com/concord-kv/concord/internal/retry"
	"github.com/concord-kv/concord/kv"
)

// statePage is the maximum number of keys per batch when a stateWatch reads the current keys.
const statePage = 1000

// stateWatch implements [FilteredWatch.Initial]: it yields the matching keys, then their changes.
// After a compaction, it reads the keys again and yields only the differences.
type stateWatch struct {
	client *Client
	req    FilteredWatch
	yield  func(kv.WatchBatch, error) bool

	// known contains the matching keys as they were last yielded to the caller.
	known map[string]knownKey
	// started is true after all initially matching keys were yielded.
	started bool
}

// knownKey identifies one version of a key by its revision. If [FilteredWatch.Changed] is set, the
// hash of the value identifies the version instead.
type knownKey struct {
	revision kv.Revision
	value    [sha256.Size]byte
}

func (c *Client) watchState(ctx context.Context, w FilteredWatch, f *eventFilter, yield func(kv.WatchBatch, error) bool) {
	if w.Start != 0 {
		yield(kv.WatchBatch{}, kv.Errorf(kv.InvalidArgument, "a watch cannot start with the current state and at revision %d; omit one of them", w.Start))
		return
	}
	s := &stateWatch{client: c, req: w, yield: yield, known: map[string]knownKey{}}
	for {
		rev, err := s.readState(ctx)
		if err == nil {
			s.started = true
			err = s.follow(ctx, rev+1, f)
		}
		switch {
		case err == nil || errors.Is(err, errStopped) || ctx.Err() != nil:
			return
		case errors.Is(err, kv.ErrCompacted):
		case s.started && kv.CodeOf(err) == kv.Unavailable && c.ctx.Err() == nil: // a watch waits for the cluster
			retry.Sleep(ctx, c.cfg.MaxBackoff)
		default:
			yield(kv.WatchBatch{}, err)
			return
		}
	}
}

// follow watches from the given revision and yields the events.
func (s *stateWatch) follow(ctx context.Context, start kv.Revision, f *eventFilter) error {
	w := s.req.WatchRequest
	w.Start, w.NoPut, w.NoDelete = start, false, false // known needs all events
	for b, err := range s.client.watch(ctx, w, f) {
		if err == nil {
			err = s.deliver(b)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// deliver updates s.known and yields b. It returns errStopped if the caller stops iterating.
func (s *stateWatch) deliver(b kv.WatchBatch) error {
	for i := range b.Events {
		if ev := &b.Events[i]; ev.Type == kv.DeleteEvent || ev.Match == kv.MatchLeave {
			delete(s.known, string(ev.KV.Key))
		} else {
			s.known[string(ev.KV.Key)] = s.versionOf(&ev.KV)
		}
	}
	b.Events = slices.DeleteFunc(b.Events, func(ev kv.Event) bool {
		return ev.Type == kv.DeleteEvent && s.req.NoDelete || ev.Type == kv.PutEvent && s.req.NoPut && ev.Match != kv.MatchInitial
	})
	if b.More && len(b.Events) == 0 || s.yield(b, nil) {
		return nil
	}
	return errStopped
}

func (s *stateWatch) versionOf(k *kv.KeyValue) knownKey {
	if s.req.Changed {
		return knownKey{value: sha256.Sum256(k.Value)}
	}
	return knownKey{revision: k.ModRevision}
}

// readState reads the matching keys at one revision. It compares them with s.known, and yields an
// event for each difference.
func (s *stateWatch) readState(ctx context.Context) (kv.Revision, error) {
	missing := make(map[string]bool, len(s.known))
	for key := range s.known { // the order does not matter
		missing[key] = true
	}
	r := kv.Range{Key: s.req.Key, End: s.req.End, Limit: statePage}
	for {
		res, err := s.readPage(ctx, r)
		if err != nil {
			return 0, err
		}
		if r.Revision == 0 {
			r.Revision = res.Revision
		}
		b := kv.WatchBatch{Revision: r.Revision, More: true}
		for _, k := range res.KVs {
			delete(missing, string(k.Key))
			if match := s.effect(&k); match != 0 {
				b.Events = append(b.Events, kv.Event{Match: match, KV: k})
			}
		}
		if err := s.deliver(b); err != nil {
			return 0, err
		}
		if !res.More || len(res.KVs) == 0 {
			return r.Revision, s.yieldLeaves(ctx, r.Revision, slices.Sorted(maps.Keys(missing)))
		}
		r.Key = append(bytes.Clone(res.KVs[len(res.KVs)-1].Key), 0)
	}
}

func (s *stateWatch) readPage(ctx context.Context, r kv.Range) (kv.RangeResult, error) {
	if s.req.Where == "" {
		return s.client.Range(ctx, r)
	}
	res, err := s.client.Find(ctx, r, s.req.Where)
	return res.RangeResult, err
}

// effect returns the type of the event for the matching key k: MatchInitial, MatchEnter or
// MatchChange. It returns 0 if this version of the key was already yielded.
func (s *stateWatch) effect(k *kv.KeyValue) kv.Match {
	switch old, exists := s.known[string(k.Key)]; {
	case exists && old == s.versionOf(k):
		return 0
	case exists:
		return kv.MatchChange
	case s.started:
		return kv.MatchEnter
	}
	return kv.MatchInitial
}

// yieldLeaves yields an event for each key that no longer matches the filter at revision rev: a put
// if the key still exists, otherwise a delete.
func (s *stateWatch) yieldLeaves(ctx context.Context, rev kv.Revision, keys []string) error {
	for page := range slices.Chunk(keys, statePage) {
		res, err := kv.GetKeys(ctx, s.client, rev, page...)
		if err != nil {
			return err
		}
		b := kv.WatchBatch{Revision: rev, More: true}
		for i, k := range res.KVs {
			ev := kv.Event{Type: kv.DeleteEvent, Match: kv.MatchLeave, KV: kv.KeyValue{Key: []byte(page[i]), ModRevision: rev}}
			if k != nil {
				ev.Type, ev.KV = kv.PutEvent, *k
			}
			b.Events = append(b.Events, ev)
		}
		if err := s.deliver(b); err != nil {
			return err
		}
	}
	return nil
}
