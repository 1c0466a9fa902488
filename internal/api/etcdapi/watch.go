package etcdapi

import (
	"bytes"
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/status"

	"github.com/concord-kv/concord/internal/api/extension"
	"github.com/concord-kv/concord/kv"
)

// invalidWatch is the watch ID in responses that concern the whole stream, or no valid
// watch.
const invalidWatch = -1

type watchServer struct {
	*API
	pb.UnsafeWatchServer
}

// watchStream serves all watches of one gRPC stream.
//
// The store delivers events through callbacks, so an idle watch needs no goroutine. A slow client
// blocks the callbacks, and its unsent events stay in the store's history.
type watchStream struct {
	api       *API
	stream    pb.Watch_WatchServer
	ctx       context.Context
	cancel    context.CancelCauseFunc // ends ctx and the stream
	callerCtx context.Context         // ctx with the current caller, see callerContext
	// createDone signals that the stream has sent the response to the current WatchCreateRequest.
	createDone chan struct{}
	memory     watchMemory
	// isUsed is true after the first WatchCreateRequest. Only receive accesses it.
	isUsed bool

	// mu is held during each send. It guards the fields below, and the fields of the
	// watches.
	mu      sendLock
	watches map[int64]*watch
	nextID  int64
	closed  bool
	// delivered is the highest revision of all events that the stream has sent.
	delivered kv.Revision
	progress  progress
	combined  combinedResponses
}

// watch is one watch of a stream. It implements [kv.WatchHandler].
type watch struct {
	// Set when the watch is created, then read only.
	stream   *watchStream
	release  func()           // undoes gate.CallerLimits.AddWatch; called once
	feed     kv.CallbackWatch // nil until the watch is started in the store
	start    kv.Revision      // 0 means the current revision
	empty    bool             // the range contains no keys
	fragment bool
	notify   bool // send progress notifications
	wanted   bool // the client accepts Concord's fields
	filtered bool // the handler of the store is a filteredWatch

	// Guarded by the stream's mu.
	created bool
	id      int64
	synced  kv.Revision // w has sent all events up to this revision
	// progressRequests is the number of calls of requestProgress that the store has not answered
	// yet.
	progressRequests int
}

// requestProgress asks the store to tell this watch the current revision, unless such a request is
// already pending. The answer arrives as a batch without events. The caller holds the stream's mu.
func (w *watch) requestProgress() {
	if w.feed != nil && w.feed.AskProgress() {
		w.progressRequests++
	}
}

// Watch serves one stream of watches.
func (s *watchServer) Watch(stream pb.Watch_WatchServer) error {
	ctx, cancel, done := s.whileUseful(stream.Context())
	defer done()
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	defer s.gate.OnDismiss(OriginOf(ctx).Conn, func() { cancel(rpctypes.ErrGRPCStopped) })()
	ws := &watchStream{
		api: s.API, stream: stream, ctx: ctx, cancel: cancel, callerCtx: ctx,
		createDone: make(chan struct{}, 1), mu: newSendLock(), watches: map[int64]*watch{},
	}
	ws.progress.wake.L = ws.mu
	ws.combined.allowed = s.opts.AcceptsBatches(ctx)
	ws.memory.init(s.callerLimits.StreamMemory(OriginOf(ctx)))
	go s.guard(pb.Watch_Watch_FullMethodName, cancel, ws.receive)
	<-ctx.Done()
	// Call ws.close in a new goroutine to avoid a deadlock. ws.close needs ws.mu. A watch can hold
	// ws.mu while it is blocked in Send, and Send may stay blocked until this handler returns.
	go ws.close()
	if err := context.Cause(ctx); !errors.Is(err, context.Canceled) {
		return err
	}
	return rpctypes.ErrGRPCWatchCanceled
}

// close ends the watches after ctx has ended.
func (ws *watchStream) close() {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	ws.closed = true
	for _, w := range ws.watches {
		w.feed.Wake()
	}
	clear(ws.watches)
	ws.progress.wake.Broadcast()
}

// receive handles the client's requests in order. If the client closes its side of the
// stream, the watches continue.
func (ws *watchStream) receive() {
	for {
		req, err := ws.stream.Recv()
		if errors.Is(err, io.EOF) {
			return
		}
		if err != nil {
			ws.cancel(err)
			return
		}
		switch r := req.RequestUnion.(type) {
		case *pb.WatchRequest_CreateRequest:
			if r.CreateRequest != nil {
				err = ws.create(r.CreateRequest)
			}
		case *pb.WatchRequest_CancelRequest:
			if r.CancelRequest != nil {
				ws.remove(r.CancelRequest.WatchId)
			}
		case *pb.WatchRequest_ProgressRequest:
			ws.requestProgress()
		}
		if err != nil {
			ws.cancel(err)
			return
		}
	}
}

// create creates a watch. It returns after the response was sent, because clients match
// responses and create requests by their order.
func (ws *watchStream) create(r *pb.WatchCreateRequest) error {
	x, err := fieldsOf[extension.WatchCreateRequest](r)
	if err != nil {
		return err
	}
	// As in etcd, a missing leader refuses only a new stream. Concord's client always requires a
	// leader, but its watches start without one.
	if !ws.isUsed && !x.GetWanted() {
		if err := ws.api.checkLeaderOfStream(ws.ctx); err != nil {
			return err
		}
	}
	ws.isUsed = true
	if len(r.Key) == 0 {
		r.Key = []byte{0} // the lowest key, as in etcd
	}
	if r.StartRevision < 0 {
		ws.mu.Lock()
		defer ws.mu.Unlock()
		ws.rejectCreate(rpctypes.ErrCompacted)
		return nil
	}
	w := &watch{
		stream: ws, id: r.WatchId, start: kv.Revision(r.StartRevision),
		empty:    !x.GetWanted() && len(r.RangeEnd) > 0 && !kv.FromKey(r.RangeEnd) && bytes.Compare(r.Key, r.RangeEnd) >= 0,
		fragment: r.Fragment, notify: r.ProgressNotify, wanted: x.GetWanted(),
	}
	if w.release, err = ws.api.callerLimits.AddWatch(ws.ctx, ClientOf(ws.ctx)); err != nil {
		ws.fail(w, err)
	} else {
		ws.startFeed(w, ws.request(r, w), x)
	}
	select {
	case <-ws.createDone:
	case <-ws.ctx.Done():
	}
	return nil
}

func (ws *watchStream) startFeed(w *watch, r kv.WatchRequest, x *extension.WatchCreateRequest) {
	handler, err := ws.api.withFilter(w, &r, x)
	if err == nil {
		err = w.addMemory(2 * int64(len(r.Key)+len(r.End))) // the store copies the keys
	}
	if err != nil {
		w.Take(kv.WatchBatch{}, err)
		return
	}
	ctx, err := ws.callerContext(w.wanted)
	if err != nil {
		w.Take(kv.WatchBatch{}, err)
		return
	}
	if r.Start == 0 && !w.wanted && ws.api.hasLostLeader() {
		r.Start = ws.localStart(ctx, r.Key)
	}
	w.feed = ws.api.gate.Feed(ctx, r, handler)
	w.feed.Wake()
}

// localStart returns the next revision of this member, or 0 if it cannot read the key. etcd starts
// a watch there, whereas the store needs a leader to find the latest revision.
func (ws *watchStream) localStart(ctx context.Context, key []byte) kv.Revision {
	local, err := ws.api.store.atOnce().Range(ctx, kv.Range{Key: key, CountOnly: true, Level: kv.Eventual})
	if err != nil {
		return 0
	}
	return local.Revision + 1
}

// callerContext returns a context that contains the authenticated caller. It returns the same
// context as long as the caller does not change, so that the watches of the stream share one
// context.
func (ws *watchStream) callerContext(wanted bool) (context.Context, error) {
	// A token that this member does not know yet needs a leader.
	policy := leaderOnly
	if wanted {
		policy = noWait
	}
	ctx, err := withLeader(withAuthor(ws.ctx), ws.api, policy, readCall, ws.api.withCaller)
	if err != nil {
		return nil, err
	}
	if now, last := kv.CallerOf(ctx), kv.CallerOf(ws.callerCtx); now == nil || last == nil || *now != *last {
		ws.callerCtx = ctx
	}
	return ws.callerCtx, nil
}

// signalCreateDone unblocks watchStream.create. The caller holds mu.
func (ws *watchStream) signalCreateDone() {
	select {
	case ws.createDone <- struct{}{}:
	default: // create has returned, because the stream ends
	}
}

func (ws *watchStream) request(r *pb.WatchCreateRequest, w *watch) kv.WatchRequest {
	both := slices.Concat(r.Key, r.RangeEnd) // one allocation
	req := kv.WatchRequest{
		Key: both[:len(r.Key)], End: both[len(r.Key):], Start: kv.Revision(r.StartRevision), PrevKV: r.PrevKv,
		Reserve: ws.memory.reserve,
	}
	for _, f := range r.Filters {
		switch f {
		case pb.WatchCreateRequest_NOPUT:
			req.NoPut = true
		case pb.WatchCreateRequest_NODELETE:
			req.NoDelete = true
		}
	}
	if w.notify {
		// Add a random time to the interval, so that the watches of a stream do not all
		// send a notification at once.
		p := ws.api.opts.Progress
		req.Progress = p + rand.N(p/10+time.Nanosecond)
	}
	return req
}

// assignID gives the watch a unique ID and adds it to the stream. It rejects an invalid watch and
// returns false. The caller holds mu.
//
// Call it after the store has checked the watch's permissions, so that a permission error takes
// precedence.
func (ws *watchStream) assignID(w *watch) bool {
	if w.empty {
		ws.signalCreateDone()
		ws.rejectCreate(errEmptyRange)
		return false
	}
	if w.id == 0 {
		for ws.watches[ws.nextID] != nil {
			ws.nextID++
		}
		w.id = ws.nextID
		ws.nextID++
	}
	if ws.watches[w.id] != nil || w.id == invalidWatch {
		ws.signalCreateDone()
		ws.rejectCreate(errDuplicate)
		return false
	}
	ws.watches[w.id] = w
	if ws.progress.pending {
		w.requestProgress()
	}
	return true
}

// Take receives the next batch of events, or an error, from the store. After Take has
// returned false or received an error, the store does not call it again.
func (w *watch) Take(b kv.WatchBatch, err error) (more bool) {
	ws := w.stream
	switch {
	case ws.ctx.Err() != nil:
	case err != nil:
		ws.fail(w, err)
	default:
		more = ws.deliver(w, b)
	}
	if !more {
		w.release()
	}
	return more
}

// deliver sends a batch to the client. It returns false if the watch has ended.
func (ws *watchStream) deliver(w *watch, b kv.WatchBatch) bool {
	ws.lockForWatch()
	defer ws.mu.Unlock()
	switch {
	case ws.closed, w.created && !ws.isActive(w), !w.created && !ws.assignID(w):
		return false
	case !w.created:
		ws.sendCreated(w, b.Revision)
		w.synced = b.Revision
		if len(b.Events) == 0 {
			ws.finishProgress()
			return true
		}
	}
	if len(b.Events) == 0 {
		w.synced = max(w.synced, b.Revision)
		if w.progressRequests > 0 {
			w.progressRequests--
		} else if w.notify && !w.startsAfter(b.Revision) {
			ws.send(&pb.WatchResponse{Header: ws.header(b.Revision, w.wanted), WatchId: w.id})
		}
		if p := &ws.progress; p.pending && w.synced < p.minRevision {
			// Ask the store again how far this watch has got. The client is waiting for a progress
			// response, which cannot be sent until this watch has caught up.
			w.requestProgress()
		}
		ws.finishProgress()
		return true
	}
	return ws.deliverEvents(w, shareEvents(b.Events), b.Revision)
}

// TakeEvents implements [kv.SharedWatchHandler]. Several watches can receive the same event
// objects, so the server needs to encode each event only once.
func (w *watch) TakeEvents(events []*kv.SharedEvent) (more bool) {
	ws := w.stream
	if ws.ctx.Err() == nil {
		ws.lockForWatch()
		more = ws.isActive(w) && ws.deliverEvents(w, events, events[len(events)-1].KV.ModRevision)
		ws.mu.Unlock()
	}
	if !more {
		w.release()
	}
	return more
}

// shareEvents wraps each event in a [kv.SharedEvent]. It is needed for stores that deliver only
// plain events; see [kv.SharedWatchHandler].
func shareEvents(events []kv.Event) []*kv.SharedEvent {
	block, out := make([]kv.SharedEvent, len(events)), make([]*kv.SharedEvent, len(events))
	for i := range events {
		block[i].Event = events[i]
		out[i] = &block[i]
	}
	return out
}

// deliverEvents sends events to the client, and returns false if the watch has ended. The events
// must be complete up to the given revision. The caller holds mu.
func (ws *watchStream) deliverEvents(w *watch, events []*kv.SharedEvent, last kv.Revision) bool {
	for len(events) > 0 {
		n := len(events)
		// While a progress response is pending, hold back the events that have a higher revision
		// than it. They must follow that response, because clients expect revisions in ascending
		// order.
		if p := &ws.progress; p.pending {
			for n > 0 && events[n-1].KV.ModRevision > p.minRevision {
				n--
			}
		}
		if n == 0 {
			if !ws.waitForProgress(w, events[0].KV.ModRevision) {
				return false
			}
			continue
		}
		ws.sendEvents(w, events[:n])
		w.synced = last
		if n < len(events) {
			w.synced = events[n].KV.ModRevision - 1
		}
		ws.delivered = max(ws.delivered, events[n-1].KV.ModRevision)
		events = events[n:]
	}
	ws.finishProgress()
	return true
}

// isActive reports whether neither the client nor the store has ended the watch w. The
// caller holds mu.
func (ws *watchStream) isActive(w *watch) bool { return !ws.closed && ws.watches[w.id] == w }

// sendCreated confirms to the client that the watch w was created. The caller holds mu.
func (ws *watchStream) sendCreated(w *watch, at kv.Revision) {
	w.created = true
	// Report the latest revision only if the watch has an explicit start revision. Other watches
	// must report the revision at which they were created, because a client that reconnects resumes
	// from it.
	if w.start != 0 {
		at = max(at, ws.api.currentHeader().Revision)
	}
	r := &pb.WatchResponse{Header: ws.header(at, w.wanted), WatchId: w.id, Created: true}
	if w.filtered && w.wanted {
		extension.Set(r, &extension.WatchResponse{Filtered: true})
	}
	ws.send(r)
	ws.signalCreateDone()
}

// remove cancels a watch at the client's request, and sends the confirmation. It ignores an unknown
// watch ID.
func (ws *watchStream) remove(id int64) {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	w := ws.watches[id]
	if w == nil || ws.closed {
		return
	}
	ws.drop(w)
	ws.send(&pb.WatchResponse{Header: ws.header(ws.api.currentHeader().Revision, w.wanted), WatchId: id, Canceled: true})
	ws.finishProgress()
}

// fail tells the client that the watch w has ended with err.
func (ws *watchStream) fail(w *watch, err error) {
	// Record the error with [gate.CallerLimits.Failed]. Skip errors with the code
	// ResourceExhausted, because CallerLimits has already counted them when it rejected the watch.
	if err != nil && kv.CodeOf(err) != kv.ResourceExhausted {
		ws.api.callerLimits.Failed(ClientOf(ws.ctx), err)
	}
	// After the error "no leader", etcd's client would give up all watches of the stream.
	if errors.Is(err, kv.ErrNoLeader) && !w.wanted && ws.api.holdsCall(ws.ctx) {
		err = kv.ErrTimeout
	}
	// After a temporary error, end the whole stream so that the client reconnects. Clients do not
	// retry a canceled watch.
	if kv.CodeOf(err) == kv.Unavailable {
		ws.cancel(toStatus(err))
		return
	}
	ws.mu.Lock()
	defer ws.mu.Unlock()
	now := ws.api.currentHeader().Revision
	switch code := kv.CodeOf(err); {
	case ws.closed, w.created && !ws.isActive(w):
		return
	case w.created:
		ws.drop(w)
	case w.wanted: // Concord's clients receive only the cancellation
		ws.signalCreateDone()
	case code == kv.PermissionDenied, code == kv.Unauthenticated, code == kv.ResourceExhausted:
		// etcd's Go client drops the reason of a cancellation that follows a confirmation.
		ws.signalCreateDone()
		ws.rejectCreate(toStatus(err))
		return
	case !ws.assignID(w):
		return
	default:
		ws.sendCreated(w, now)
		ws.drop(w)
	}
	r := &pb.WatchResponse{Header: ws.header(now, w.wanted), WatchId: w.id, Canceled: true}
	if compacted, ok := errors.AsType[*kv.CompactedError](err); ok {
		r.CompactRevision = int64(compacted.Compacted)
		if !w.wanted {
			r.Header.Revision = 0 // as etcd's
		}
	} else {
		r.CancelReason = toStatus(err).Error()
	}
	if w.wanted {
		extension.Set(r, &extension.WatchResponse{Status: status.Convert(toStatus(err)).Proto()})
	}
	ws.send(r)
	ws.finishProgress()
}

// drop removes the watch w from the stream. The caller holds mu.
//
// The caller must tell the client that w is canceled before it sends any progress response.
// Otherwise the client would think that w is up to date.
func (ws *watchStream) drop(w *watch) {
	delete(ws.watches, w.id)
	// Request a progress notification, so that the store calls this watch's callback once more. The
	// callback then returns false, which is the only way to end the watch in the store.
	w.requestProgress()
	ws.progress.wake.Broadcast() // w may be waiting in waitForProgress
}

// rejectCreate sends the error response to a create request. The caller holds mu.
func (ws *watchStream) rejectCreate(reason error) {
	ws.send(&pb.WatchResponse{
		Header:  ws.header(ws.api.currentHeader().Revision, false),
		WatchId: invalidWatch, Created: true, Canceled: true, CancelReason: reason.Error(),
	})
}

func (ws *watchStream) header(rev kv.Revision, wanted bool) *pb.ResponseHeader {
	h := kv.Header{Revision: rev}
	if wanted {
		h.Time = ws.api.currentHeader().Time
	}
	return ws.api.header(h, wanted)
}

// send sends a response unless the stream has ended. The caller holds mu.
func (ws *watchStream) send(r *pb.WatchResponse) {
	ws.sendCombined() // these responses are older
	if !ws.closed && ws.stream.Send(r) != nil {
		ws.closed = true
	}
}
