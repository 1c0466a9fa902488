package etcdapi

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/concord-kv/concord/internal/server/grpcwire/flat"
	"github.com/concord-kv/concord/kv"
)

// maxCombinedBytes limits which watch responses are sent together in one batch. A response with
// more bytes of events is sent alone, because copying it would cost more CPU time than batching
// saves.
const maxCombinedBytes = 2 << 10

// deferrer lets a watch handler postpone work, so that it can send the events of several watches
// together. It is an optional interface of [kv.CallbackWatch]. The watches of a Concord member
// implement it.
type deferrer interface {
	// Defer runs f later, so that other watches get a chance to deliver their events first (best
	// effort). If no other watch is waiting, Defer returns false and never calls f.
	Defer(f func()) bool
}

// combinedResponses collects small watch responses, so that gRPC can send them with one call. This
// helps when one revision triggers several watches of the same stream.
type combinedResponses struct {
	allowed bool        // the gRPC stream accepts batches
	batch   *flat.Batch // nil unless a call of finishCombining is pending
	// header is the header of the last response in the batch. The field "wanted" is true if the
	// client has asked for Concord's extra fields in that header.
	header *pb.ResponseHeader
	wanted bool
}

// combine tries to add the response for the watch w to the batch that the stream sends later. It
// returns false if the response is too large or should not wait. The caller must then send the
// response at once. The caller holds mu.
func (ws *watchStream) combine(w *watch, events []*kv.SharedEvent, how eventEncoding) bool {
	c, rev := &ws.combined, events[len(events)-1].KV.ModRevision
	// Send the first response for a new revision at once. Often no other response follows, so
	// waiting for a batch would only add delay.
	if !c.allowed || c.batch == nil && rev > ws.delivered {
		return false
	}
	size := 0
	for _, e := range events {
		size += len(e.Encoded(how.id, how.encode))
		if size > maxCombinedBytes {
			return false
		}
	}
	if c.batch == nil {
		if feed, ok := w.feed.(deferrer); !ok || !feed.Defer(ws.finishCombining) {
			return false
		}
		c.batch = flat.NewBatch()
	}
	if c.header.GetRevision() != int64(rev) || c.wanted != w.wanted {
		c.header, c.wanted = ws.header(rev, w.wanted), w.wanted
	}
	c.batch.Add(flat.Response{Header: c.header, ID: uint64(w.id), Encoded: ws.api.lastBatch.encode(events, how)})
	if c.batch.IsFull() {
		ws.sendCombined()
	}
	return true
}

// sendCombined sends the batch of collected responses unless the stream has ended. The caller holds
// mu.
func (ws *watchStream) sendCombined() {
	if b := ws.combined.batch; b != nil && b.Len() > 0 {
		ws.closed = ws.closed || ws.stream.SendMsg(b) != nil
		b.Reset()
	}
}

// finishCombining sends the watch responses that the stream has held back to send them together. It
// then frees their buffer.
func (ws *watchStream) finishCombining() {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	ws.sendCombined()
	ws.combined.batch.Free()
	ws.combined.batch, ws.combined.header = nil, nil
}
