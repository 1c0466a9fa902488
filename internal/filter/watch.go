package filter

import (
	"bytes"
	"context"

	"github.com/concord-kv/concord/kv"
)

// Selection selects the events of a watch.
type Selection struct {
	// Where selects keys; nil selects all keys.
	Where *Filter
	// If Changed is true, puts that do not change the value are not selected.
	Changed bool
}

// Select returns the events that pass the selection, with their Match field set. The events must
// contain the previous state of each key, see [kv.WatchRequest.PrevKV].
func (s Selection) Select(events []kv.Event) []kv.Event {
	out, _ := s.SelectContext(context.Background(), events) // fails only if the context ends
	return out
}

// SelectContext is like [Selection.Select]. If ctx ends, it stops before the next event and returns the
// error of ctx.
func (s Selection) SelectContext(ctx context.Context, events []kv.Event) ([]kv.Event, error) {
	var out []kv.Event
	for i := range events {
		match := s.effect(ctx, &events[i])
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		if match != 0 {
			out = append(out, events[i])
			out[len(out)-1].Match = match
		}
	}
	return out, nil
}

// effect returns how the event ev affects its key: the key starts to match, stops matching, or
// still matches. The result is 0 if the event is not selected.
func (s Selection) effect(ctx context.Context, ev *kv.Event) kv.Match {
	compacted := ev.Prev == nil && (ev.Type == kv.DeleteEvent || ev.KV.Version > 1)
	before := ev.Prev != nil && s.match(ctx, ev.Prev)
	after := ev.Type == kv.PutEvent && s.match(ctx, &ev.KV)
	switch {
	case after && !before:
		return kv.MatchEnter
	case !after && (before || compacted):
		return kv.MatchLeave
	case !after, s.Changed && bytes.Equal(ev.KV.Value, ev.Prev.Value):
		return 0
	}
	return kv.MatchChange
}

func (s Selection) match(ctx context.Context, k *kv.KeyValue) bool {
	return s.Where == nil || s.Where.matchShared(ctx, k)
}
