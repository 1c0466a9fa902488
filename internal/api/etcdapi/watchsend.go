package etcdapi

import (
	"fmt"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/concord-kv/concord/internal/api/extension"
	"github.com/concord-kv/concord/internal/api/gate"
	"github.com/concord-kv/concord/kv"
)

// maxFragment is the size in bytes above which a watch response is split, if the client accepts
// fragments. The value is etcd's request limit plus its gRPC overhead.
const maxFragment = 1 << 21

// progress is the state of a client's progress request. The response to such a request reports a
// revision. All watches of the stream must have sent their events up to that revision.
type progress struct {
	pending bool
	// again is true if a second progress request arrived while the first was pending.
	again bool
	// minRevision is the revision that all watches must reach before the progress response is sent.
	// Newer events are held back until then, because clients expect revisions in ascending order.
	minRevision kv.Revision
	// admitted is the highest revision that [watch.Admit] has allowed a watch to send. Later
	// progress responses must report at least this revision.
	admitted kv.Revision
	wake     sync.Cond
}

// requestProgress handles a progress request. As in etcd, there is no response if the
// stream has no watches, or if a watch starts at a future revision.
func (ws *watchStream) requestProgress() {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	if ws.progress.pending {
		ws.progress.again = true
		return
	}
	ws.startProgress()
}

// startProgress begins to handle a progress request. For each watch of the stream, it asks the
// store to report the revision that the watch has reached. The caller holds mu.
func (ws *watchStream) startProgress() {
	if len(ws.watches) == 0 {
		return
	}
	p := &ws.progress
	p.again = false
	p.minRevision = max(ws.delivered, p.admitted, ws.api.currentHeader().Revision)
	if !ws.mayReport(p.minRevision) {
		return
	}
	p.pending = true
	for _, w := range ws.watches {
		w.requestProgress()
	}
	ws.finishProgress()
}

// mayReport reports whether the stream may send a progress response with this revision. etcd's
// client resumes all watches from there, so a watch with a later start would get old events. The
// caller holds mu.
func (ws *watchStream) mayReport(at kv.Revision) bool {
	for _, w := range ws.watches {
		if w.startsAfter(at) {
			return false
		}
	}
	return true
}

// startsAfter reports whether the watch starts after revision at+1. As in etcd, such a watch gets
// no progress notification yet. The result is always false for Concord's own clients.
func (w *watch) startsAfter(at kv.Revision) bool { return w.start > at+1 && !w.wanted }

// finishProgress answers the pending progress request if all watches have sent their events up to
// progress.minRevision. The caller holds mu.
func (ws *watchStream) finishProgress() {
	p := &ws.progress
	if !p.pending {
		return
	}
	at := kv.Revision(-1)
	for _, w := range ws.watches {
		if !w.created || w.synced < p.minRevision {
			return
		}
		if at < 0 || w.synced < at {
			at = w.synced
		}
	}
	p.pending = false
	p.wake.Broadcast()
	if at < 0 { // the last watch was removed
		return
	}
	if ws.mayReport(at) { // a watch may have been added since the request
		ws.send(&pb.WatchResponse{Header: ws.header(at, false), WatchId: invalidWatch})
	}
	if p.again {
		ws.startProgress()
	}
}

// waitForProgress blocks until the watch may send the events of revision rev. It returns false if
// the watch has ended. The caller holds mu.
func (ws *watchStream) waitForProgress(w *watch, rev kv.Revision) bool {
	p := &ws.progress
	// Wait while a progress response for a revision below rev is pending. It must be sent first,
	// because clients expect revisions in ascending order.
	for p.pending && rev > p.minRevision {
		w.synced = rev - 1 // batches are complete and in order
		ws.finishProgress()
		if p.pending && rev > p.minRevision { // finishProgress may have started the next progress request
			p.wake.Wait()
		}
		if !ws.isActive(w) {
			return false
		}
	}
	return true
}

// Admit returns the highest revision in [from, to] whose events the watch may send now. The store
// calls it before reserving memory for large events.
func (w *watch) Admit(from, to kv.Revision) kv.Revision {
	ws, p := w.stream, &w.stream.progress
	ws.lockForWatch()
	defer ws.mu.Unlock()
	// Wait for a pending progress response before the store reserves memory for this watch. Waiting
	// while holding memory could deadlock: other watches may need that memory before the response
	// can be sent.
	if !ws.isActive(w) || !ws.waitForProgress(w, from) {
		return to // the watch ends when it receives the events
	}
	if p.pending {
		to = min(to, p.minRevision)
	}
	p.admitted = max(p.admitted, to)
	return to
}

// sendEvents sends events in one response, or in fragments if they are larger than maxFragment and
// the client accepts fragments. The caller holds mu.
func (ws *watchStream) sendEvents(w *watch, events []*kv.SharedEvent) {
	how := eventEncoding{0, encodeEvent}
	if w.wanted {
		how = eventEncoding{1, encodeExtendedEvent}
	}
	if ws.combine(w, events, how) {
		return
	}
	header := ws.header(events[len(events)-1].KV.ModRevision, w.wanted)
	first, size := 0, 0 // of the current fragment
	for i := 0; w.fragment && i < len(events); i++ {
		n := len(events[i].Encoded(how.id, how.encode))
		if i > first && size+n+sizeSlack > maxFragment {
			ws.sendEncoded(&pb.WatchResponse{Header: header, WatchId: w.id, Fragment: true}, ws.api.lastBatch.encode(events[first:i], how))
			first, size = i, 0
		}
		size += n
	}
	ws.sendEncoded(&pb.WatchResponse{Header: header, WatchId: w.id}, ws.api.lastBatch.encode(events[first:], how))
}

// sendEncoded sends the response r with events that are already encoded. It stores the encoded
// events as unknown fields of r, which the protobuf library writes without changes. The receiver
// decodes these bytes as the normal field Events. The caller holds mu.
func (ws *watchStream) sendEncoded(r *pb.WatchResponse, events []byte) {
	r.ProtoReflect().SetUnknown(events)
	if len(events) > gate.UnreservedBytes {
		ws.sendLarge(r)
	} else {
		ws.send(r)
	}
}

const eventsField protowire.Number = 11

func encodeEvent(e *kv.Event) []byte         { return marshalEvent(e, false) }
func encodeExtendedEvent(e *kv.Event) []byte { return marshalEvent(e, true) }

// marshalEvent encodes e as one element of the protobuf field WatchResponse.events. The argument
// "wanted" says whether the client wants Concord's extension fields.
func marshalEvent(e *kv.Event, wanted bool) []byte {
	p := &mvccpb.Event{Kv: fromKV(new(mvccpb.KeyValue), &e.KV, wanted)}
	if e.Type == kv.DeleteEvent {
		p.Type = mvccpb.Event_DELETE
	}
	if e.Prev != nil {
		p.PrevKv = fromKV(new(mvccpb.KeyValue), e.Prev, wanted)
	}
	if wanted && e.Match != 0 {
		extension.Set(p, &extension.Event{Match: uint64(e.Match)})
	}
	size := proto.Size(p)
	data := make([]byte, 0, protowire.SizeTag(eventsField)+protowire.SizeBytes(size))
	data = protowire.AppendVarint(protowire.AppendTag(data, eventsField, protowire.BytesType), uint64(size))
	data, err := proto.MarshalOptions{UseCachedSize: true}.MarshalAppend(data, p)
	if err != nil {
		panic(fmt.Sprintf("etcdapi: cannot encode an event: %v", err)) // impossible: the fields are bytes and numbers
	}
	return data
}
