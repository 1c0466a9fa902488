package client

import (
	"bytes"
	"cmp"
	"context"
	"iter"
	"maps"
	"slices"

	"github.com/concord-kv/concord/internal/keys/digest"
	"github.com/concord-kv/concord/internal/keys/keymirror"
	"github.com/concord-kv/concord/kv"
)

// stateWatch is a watch that first yields the existing keys, and then their changes; see
// [FilteredWatch.Initial]. [keymirror.Run] calls its methods to read the keys and to report
// changes.
type stateWatch struct {
	client *Client
	req    FilteredWatch
	filter *eventFilter
	yield  func(kv.WatchBatch, error) bool

	// known contains the keys that match the watch's filter, each with the hash of the version that
	// was last yielded to the caller.
	known map[string]digest.Sum
	// This map holds the last delivered value of each key, for events that arrive without a
	// previous value. It is nil if the caller has not requested previous values.
	previous map[string]*kv.KeyValue
}

func (c *Client) watchState(ctx context.Context, w FilteredWatch, f *eventFilter, yield func(kv.WatchBatch, error) bool) {
	if w.Start != 0 {
		const message = "a watch cannot start with the current state and at revision %d; omit one of them"
		yield(kv.WatchBatch{}, kv.Errorf(kv.InvalidArgument, message, w.Start))
		return
	}
	s := &stateWatch{client: c, req: w, filter: f, yield: yield, known: map[string]digest.Sum{}}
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

func (s *stateWatch) Done() <-chan struct{} { return s.client.Done() }

func (s *stateWatch) Keys() iter.Seq[string] { return maps.Keys(s.known) }

func (s *stateWatch) Compare(k *kv.KeyValue) (exists, same bool) {
	old, exists := s.known[string(k.Key)]
	return exists, exists && old == s.digestOf(k)
}

func (s *stateWatch) Digest(key string) digest.Sum { return s.known[key] }

func (s *stateWatch) digestOf(k *kv.KeyValue) digest.Sum { return digest.Of(k, s.filter.digestScope()) }

func (s *stateWatch) Apply(ctx context.Context, b kv.WatchBatch, listing bool) error {
	if listing && s.req.Where != "" {
		if err := s.findUnmatched(ctx, b); err != nil {
			return err
		}
	}
	for i := range b.Events {
		s.record(&b.Events[i])
	}
	b.Events = slices.DeleteFunc(b.Events, s.omits)
	if b.More && len(b.Events) == 0 {
		return nil // the caller would take an empty batch for the end of the listing
	}
	if !s.yield(b, nil) {
		return keymirror.ErrStop
	}
	return nil
}

// omits reports whether the watch options NoPut and NoDelete filter out the event.
func (s *stateWatch) omits(ev kv.Event) bool {
	switch ev.Type {
	case kv.DeleteEvent:
		return s.req.NoDelete
	case kv.PutEvent:
		// The initial listing of the existing keys is delivered even with NoPut.
		return s.req.NoPut && ev.Match != kv.MatchInitial
	}
	return false
}

// record applies the event to the watch's local copy of the keys' versions and values. If ev.Prev
// is nil, record first fills it in from that copy.
func (s *stateWatch) record(ev *kv.Event) {
	key := string(ev.KV.Key)
	ev.Prev = cmp.Or(ev.Prev, s.previous[key])
	if ev.Type == kv.DeleteEvent || ev.Match == kv.MatchLeave {
		delete(s.known, key)
		delete(s.previous, key)
		return
	}
	s.known[key] = s.digestOf(&ev.KV)
	if s.previous != nil {
		k := ev.KV
		// Copy the key and the value, because the caller may modify the event.
		k.Key = []byte(key)
		k.Value = bytes.Clone(k.Value)
		s.previous[key] = &k
	}
}

// Listed is called once all existing keys have been read. It has nothing to do: the watch sends an
// empty batch next, which tells the application that the list is complete.
func (*stateWatch) Listed(kv.Revision) error { return nil }

// findUnmatched turns the batch's delete events into puts for keys that still exist. These keys
// only looked deleted, because they have stopped matching the watch's filter.
func (s *stateWatch) findUnmatched(ctx context.Context, b kv.WatchBatch) error {
	var keys [][]byte
	var deletes []*kv.Event
	for i := range b.Events {
		if ev := &b.Events[i]; ev.Type == kv.DeleteEvent {
			keys = append(keys, ev.KV.Key)
			deletes = append(deletes, ev)
		}
	}
	res, err := kv.GetKeys(ctx, s.client, b.Revision, keys...)
	for i, k := range res.KVs {
		if k != nil {
			deletes[i].Type = kv.PutEvent
			deletes[i].KV = *k
		}
	}
	return err
}
