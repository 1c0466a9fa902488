package etcdapi

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/concord-kv/concord/internal/server/grpcwire/flat"
	"github.com/concord-kv/concord/kv"
)

// maxCombinedBytes is the maximum size of the events in a response that is combined with others.
// For larger responses, the copy would cost more CPU time than the combined send saves.
const maxCombinedBytes = 2 << 10

// deferrer is an optional interface of a [kv.CallbackWatch]. The watches of a member implement it.
type deferrer interface {
	// Defer asks the member to call f later, when other watches have received their new events. If
	// no other watch is waiting for delivery, Defer returns false, and f is never called.
	Defer(f func()) bool
}

// combinedResponses collects small responses if several watches of a stream receive the same
// revision. The stream then passes these responses to gRPC with one call.
type combinedResponses struct {
	allowed bool        // the gRPC stream accepts batches
	batch   *flat.Batch // nil unless a call of finishCombining is pending
	// header is the header of the last response in the batch. The field wanted is true if the client has requested Concord's extension
	// fields in this header.
	header *pb.ResponseHeader
	wanted bool
}

// combine tries to add the response for the watch w to the batch that the stream sends later. It
// returns false if the response is too large or should not wait. The caller must then send the
// response at once. The caller holds mu.
func (ws *watchStream) combine(w *watch, events []*kv.SharedEvent, how eventEncoding) bool {
	c, rev := &ws.combined, events[len(events)-1].KV.ModRevision
	// Do not hold back the first response for a new revision to combine it with others, because it is often the only response.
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

// sendCombined sends the batch of collected responses unless the stream has ended. The caller holds mu.
func (ws *watchStream) sendCombined() {
	if b := ws.combined.batch; b != nil && b.Len() > 0 {
		ws.closed = ws.closed || ws.stream.SendMsg(b) != nil
		b.Reset()
	}
}

// finishCombining sends the watch responses that the stream has held back to send them together. It then frees their buffer.
func (ws *watchStream) finishCombining() {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	ws.sendCombined()
	ws.combined.batch.Free()
	ws.combined.batch, ws.combined.header = nil, nil
}
