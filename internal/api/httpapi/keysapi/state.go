package keysapi

import (
	"net/http"

	"github.com/concord-kv/concord/internal/api/httpapi"
	"github.com/concord-kv/concord/internal/keys/pager"
	"github.com/concord-kv/concord/kv"
)

// beginWithState sends the current keys, and then watches for changes. The caller holds mu.
func (ws *watch) beginWithState(w http.ResponseWriter, r *httpapi.Request, ranges []keyRange) error {
	p := pager.Pager{Store: r.Store, OneMember: true, Rest: kv.Range{KeysOnly: ws.keysOnly && ws.selection.Where == nil}}
	ctx, started := r.Context(), false
	for i, x := range ranges {
		p.Rest.Key, p.Rest.End = x.key, x.end
		for more := true; more; {
			res, err := p.Next(ctx, 0)
			if err != nil && started {
				ws.stream.Fail(err)
				return nil
			}
			if err != nil {
				return err
			}
			more = res.More
			// The first event tells the client to discard the keys that it has received earlier.
			reset := !started
			if !started {
				if err := ws.stream.Start(w); err != nil {
					return err
				}
				started, ctx = true, ws.stream.Context()
			}
			// Send this page of keys as one event. Every event but the last has the flag "more" and
			// no event ID.
			if ws.sendState(&res, reset, more || i < len(ranges)-1) != nil {
				return nil // the client has disconnected
			}
		}
	}
	if err := ws.follow(r, ranges, p.Rest.Revision+1); err != nil {
		ws.stream.Fail(err)
	}
	return nil
}

func (ws *watch) sendState(res *kv.RangeResult, reset, more bool) error {
	selected := res.KVs[:0]
	for _, k := range res.KVs {
		if where := ws.selection.Where; where != nil {
			match, _ := where.MatchContext(ws.stream.Context(), &k) // a key that cannot be evaluated does not match
			if err := ws.stream.Context().Err(); err != nil {
				return err
			}
			if !match {
				continue
			}
		}
		selected = append(selected, k)
	}
	out := []byte{'{'}
	if reset {
		out = append(out, `"reset":true,`...)
	}
	if more {
		out = append(out, `"more":true,`...)
	}
	id := ""
	if !more {
		id = ws.eventID(res.Revision)
	}
	return ws.stream.SendParts(id, func(send httpapi.Parts) []byte {
		return appendRevision(appendEvents(out, len(selected), func(out []byte, i int) []byte {
			return ws.appendEvent(send, out, &kv.Event{KV: selected[i], Match: kv.MatchInitial})
		}), res.Revision)
	})
}
