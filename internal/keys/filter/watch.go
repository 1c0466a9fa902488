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
	// Changed makes the watch skip puts that write the same value again.
	Changed bool
}

// Select returns the events that pass the selection, with their Match field set. The events must
// contain the previous state of each key, see [kv.WatchRequest.PrevKV].
func (s Selection) Select(events []kv.Event) []kv.Event {
	out, _ := s.SelectContext(context.Background(), events) // fails only if the context ends
	return out
}

// SelectContext is like [Selection.Select]. If ctx ends, it stops before the next event and returns
// the error of ctx.
func (s Selection) SelectContext(ctx context.Context, events []kv.Event) ([]kv.Event, error) {
	var out []kv.Event
	var selected map[string]int // the last position of each key in out, for revisions with several events
	for i := range events {
		ev := &events[i]
		var earlier *kv.Event
		if at, ok := selected[string(ev.KV.Key)]; ok && out[at].KV.ModRevision == ev.KV.ModRevision {
			earlier = &out[at]
		}
		match := s.effect(ctx, ev, earlier)
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		if match == 0 {
			continue
		}
		if i+1 < len(events) && events[i+1].KV.ModRevision == ev.KV.ModRevision {
			if selected == nil {
				selected = map[string]int{}
			}
			selected[string(ev.KV.Key)] = len(out)
		}
		out = append(out, *ev)
		out[len(out)-1].Match = match
	}
	return out, nil
}

// effect returns how ev affects its key: the key starts, stops or keeps matching the watch's
// filter. It returns 0 if the watch should omit ev.
//
// The argument "earlier" is the key's previous event in the same transaction, or nil.
func (s Selection) effect(ctx context.Context, ev, earlier *kv.Event) kv.Match {
	prev := ev.Prev
	// If it is unknown whether the client has the key, each event is an enter or a leave.
	var before, unknown bool
	switch {
	case earlier != nil:
		// ev.Prev is outdated here: it shows the key as it was before the whole transaction.
		prev, before = &earlier.KV, earlier.Match != kv.MatchLeave
	case prev != nil:
		previous := s.evaluate(ctx, prev)
		before, unknown = previous.match, previous.uncertain
	default:
		unknown = ev.Type == kv.DeleteEvent || ev.KV.Version > 1 // the previous state is compacted
	}
	after := ev.Type == kv.PutEvent && s.evaluate(ctx, &ev.KV).match
	switch {
	case after && (!before || unknown):
		return kv.MatchEnter
	case !after && (before || unknown):
		return kv.MatchLeave
	case !after, s.Changed && bytes.Equal(ev.KV.Value, prev.Value):
		return 0
	}
	return kv.MatchChange
}

func (s Selection) evaluate(ctx context.Context, k *kv.KeyValue) outcome {
	if s.Where == nil {
		return outcome{match: true}
	}
	return s.Where.matchShared(ctx, k)
}
