package client

import (
	"context"
	"errors"
	"io"
	"iter"
	"strings"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/concord-kv/concord/internal/api/extension"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/keys/keymirror"
	"github.com/concord-kv/concord/internal/keys/pager"
	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/kv"
)

// Watch yields changes as [kv.Watcher] describes. If the connection or the member fails, the watch
// continues at another endpoint after the last yielded revision. Each change is yielded exactly
// once. Each watch has its own stream, so a slow watch does not block others.
//
// A quiet watch asks the member for its revision about every 30 seconds. It can thus continue even
// if the revision of its last change has been compacted.
//
// If the cluster is restored or created again, the revisions of the watch have no meaning in the
// new cluster. The watch then ends with an error that matches [kv.ErrCompacted]: read the keys
// again.
func (c *Client) Watch(ctx context.Context, w kv.WatchRequest) iter.Seq2[kv.WatchBatch, error] {
	return c.watch(ctx, w, nil)
}

func (c *Client) watch(ctx context.Context, w kv.WatchRequest, filter *eventFilter) iter.Seq2[kv.WatchBatch, error] {
	return func(yield func(kv.WatchBatch, error) bool) {
		if err := c.cfg.Limits.CheckWatch(&w); err != nil {
			yield(kv.WatchBatch{}, err)
			return
		}
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		defer context.AfterFunc(c.ctx, cancel)()
		f := &watch{client: c, req: w, filter: filter, next: w.Start, yield: yield}
		defer f.running.Wait()
		defer cancel() // runs before the wait, and ends the goroutine of startProgress
		f.startProgress(ctx)
		err := f.run(ctx)
		if f.stopped {
			return
		}
		if err != nil && ctx.Err() == nil {
			yield(kv.WatchBatch{}, err)
		} else if c.ctx.Err() != nil {
			yield(kv.WatchBatch{}, kv.ErrClosed)
		}
	}
}

// watch is one call of [Client.Watch]. It uses one gRPC stream at a time, and opens a
// new one when a stream fails.
type watch struct {
	client *Client
	req    kv.WatchRequest
	filter *eventFilter // nil without a filter
	yield  func(kv.WatchBatch, error) bool

	// Only the goroutine that iterates over the watch uses the following fields.
	next         kv.Revision // next revision to request; 0 means the next revision of the store
	quietUntil   kv.Revision // of the watch's own last progress notification; 0 after a later event
	lastRevision kv.Revision // highest yielded revision
	seen         kv.Revision // highest revision that the cluster is known to have reached
	cluster      uint64      // ID of the cluster that has created the first stream
	opened       bool        // the first batch was yielded
	accepted     bool        // the server has created the current stream
	stopped      bool        // the caller has left its loop over the watch
	parts        []kv.Event  // fragments of one response
	endTurn      func()      // see [Client.awaitWatchTurn]

	// yielded is signaled whenever the watch yields a result to the caller. The signal restarts the
	// timer for progress notifications; see [kv.WatchRequest.Progress].
	yielded chan struct{}
	running sync.WaitGroup

	// mu guards the following fields and the sending of messages on stream.
	mu                 sync.Mutex
	stream             pb.Watch_WatchClient
	progressPending    bool // the caller waits for a progress notification
	ownProgressPending bool // see requestOwnProgress
}

// errStopped ends the stream of a watch after the caller has left the loop over the watch.
var errStopped = errors.New("the watch cannot be used any more: the loop over its events has ended")

// run runs the watch, and moves it to the next endpoint after each temporary failure. It returns
// when the caller ends the watch, or after a permanent error.
func (f *watch) run(ctx context.Context) error {
	retry.ReportStream(ctx, false)
	pause := f.client.newBackoff()
	for {
		before, began := f.next, time.Now()
		if err := f.runRound(ctx); err != nil {
			return err
		}
		if f.stopped || ctx.Err() != nil {
			return nil
		}
		hasLasted := f.accepted && time.Since(began) > f.client.cfg.MaxBackoff
		if f.next != before || hasLasted {
			pause.Reset()
		}
		pause.Wait(ctx)
	}
}

// runRound tries each endpoint until one accepts the watch, and runs the watch until it stops or
// fails there. It returns an error only if the failure is permanent.
func (f *watch) runRound(ctx context.Context) error {
	f.endTurn = func() {}
	if f.opened {
		f.endTurn = f.client.awaitWatchTurn(ctx)
	}
	defer f.endTurn()
	for e := range f.client.round(ctx) {
		err := f.runAt(ctx, e)
		if err != nil || f.stopped || ctx.Err() != nil {
			return err
		}
		if f.accepted { // the next stream needs a new turn
			f.client.leave(e)
			break
		}
	}
	return nil
}

// runAt runs the watch at the endpoint e until it stops or fails there. It returns nil if the watch
// has stopped or can be retried, and an error only if the failure is permanent.
func (f *watch) runAt(ctx context.Context, e *endpoint) error {
	for logins := 0; ; logins++ {
		before := f.next
		sentToken := e.session.current()
		f.accepted = false
		err := f.runStream(ctx, e)
		retry.ReportStream(ctx, false)
		if f.stopped || ctx.Err() != nil {
			return nil
		}
		if resumable(err) || f.waitsForRate(ctx, err) {
			return nil
		}
		// Reset the count of logins if the watch has made progress since the last login. The limit
		// maxLogins must apply only to consecutive logins that did not help, because a long-running
		// watch needs a new login each time its token expires.
		advanced := f.next != before
		tokenExpiredLater := f.accepted && errors.Is(err, kv.ErrInvalidAuthToken)
		if advanced || tokenExpiredLater {
			logins = 0
		}
		again, loginErr := e.session.retryAfterLogin(ctx, e, sentToken, err)
		switch {
		case again && logins < maxLogins:
			continue
		case loginErr != nil && resumable(loginErr):
			return nil
		case errors.Is(loginErr, kv.ErrLoginRefused):
			return loginErr
		default:
			return err
		}
	}
}

// waitsForRate reports whether a rate limit has rejected the watch, and the watch should wait and
// retry instead of failing.
func (f *watch) waitsForRate(ctx context.Context, err error) bool {
	if retry.WaitsForRate(ctx, err) {
		return true
	}
	// Do not end an established watch because of a rate limit. After an outage, for example, all
	// watches reconnect at once and can easily hit the limit.
	return f.opened && errors.Is(err, kv.ErrRateLimited)
}

// resumable reports whether a failed watch can continue later or at another endpoint. The caller
// must handle rate limits and other server limits itself.
func resumable(err error) bool {
	// Do not use [retry.Temporary] here: it treats the error of a stopped member as permanent, but
	// a watch can continue at another member.
	return errors.Is(err, io.EOF) || kv.CodeOf(err) == kv.Unavailable || kv.CodeOf(err) == kv.Canceled
}

func (f *watch) runStream(ctx context.Context, e *endpoint) error {
	// With this metadata, a member ends the stream when it has no leader.
	ctx, cancel := context.WithCancel(metadata.AppendToOutgoingContext(ctx, rpctypes.MetadataRequireLeaderKey, rpctypes.MetadataHasLeader))
	defer cancel()
	waiting, stopWaiting := context.WithCancel(ctx)
	defer stopWaiting()
	if len(f.client.endpoints()) > 1 {
		defer f.client.afterOvertaking(waiting, e, cancel).Stop()
	}
	e.callsInProgress.Add(1) // watchStalls also checks the creation of a watch
	answered := sync.OnceFunc(func() {
		stopWaiting()
		e.callsInProgress.Add(-1)
		e.endedCalls.Add(1)
	})
	defer answered()
	if err := e.session.ensureLogin(ctx, e); err != nil {
		return err
	}
	stream, err := pb.NewWatchClient(e.conn.Load()).Watch(ctx)
	if err != nil {
		return fromStatus(err)
	}
	if err := f.start(stream); err != nil && !errors.Is(err, io.EOF) { // after EOF, Recv returns the reason
		return fromStatus(err)
	}
	defer f.clearStream()
	for {
		r, err := stream.Recv()
		if err != nil {
			if _, ok := status.FromError(err); ok {
				err = fromStatus(err)
			}
			return err
		}
		answered()
		f.endTurn()
		if r.Created && !r.Canceled {
			f.accepted = true
			if err := f.checkCluster(ctx, r.Header); err != nil {
				return err
			}
			retry.ReportStream(ctx, true)
		}
		if err := f.receive(r); err != nil {
			return err
		}
	}
}

// checkCluster returns an error if the cluster was restored or recreated while this watch was
// reconnecting. The signs are a new cluster ID, or a revision that has gone backwards. The ID alone
// is not enough: a restore can keep it, and etcd derives it from the configuration.
func (f *watch) checkCluster(ctx context.Context, h *pb.ResponseHeader) error {
	id := h.GetClusterId()
	switch {
	case f.cluster == 0:
		f.cluster = id
	case id != 0 && id != f.cluster:
		return kv.Errorf(kv.OutOfRange, "%w: its ID has changed from %v to %v", keymirror.ErrReplaced, kv.ClusterID(f.cluster), kv.ClusterID(id))
	}
	if id != 0 && !pager.SameOrigin(ctx, kv.Eventual, kv.ClusterID(id), 0) {
		return kv.Errorf(kv.OutOfRange, "%w since the keys were read", keymirror.ErrReplaced)
	}
	return retry.Do(ctx, retry.Backoff{}, func() (err error) {
		if kv.Revision(h.GetRevision()) < f.seen { // the member lags behind, or the cluster was replaced
			err = keymirror.CheckRevision(ctx, f.client, f.req.Key, f.seen)
		}
		if err == nil && f.opened {
			err = retry.Resumed(ctx, f.readDigest)
		}
		return err
	})
}

// start creates the watch on a new gRPC stream. If a progress request is still unanswered, start
// sends that request again.
func (f *watch) start(stream pb.Watch_WatchClient) error {
	if f.quietUntil != 0 {
		f.next = max(f.next, f.quietUntil+1)
	}
	create := &pb.WatchCreateRequest{
		Key: f.req.Key, RangeEnd: f.req.End, StartRevision: int64(f.next), PrevKv: f.req.PrevKV, Fragment: true,
	}
	if f.req.NoPut {
		create.Filters = append(create.Filters, pb.WatchCreateRequest_NOPUT)
	}
	if f.req.NoDelete {
		create.Filters = append(create.Filters, pb.WatchCreateRequest_NODELETE)
	}
	f.filter.setFields(create)
	f.mu.Lock()
	defer f.mu.Unlock()
	f.stream = stream
	f.parts = nil // the new stream sends an incomplete revision again from its start
	err := stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}})
	if err == nil && (f.progressPending || f.ownProgressPending) {
		err = stream.Send(progressRequest())
	}
	return err
}

func (f *watch) clearStream() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.stream = nil
}

func progressRequest() *pb.WatchRequest {
	return &pb.WatchRequest{RequestUnion: &pb.WatchRequest_ProgressRequest{ProgressRequest: new(pb.WatchProgressRequest)}}
}

// wholeStream is the watch ID in a response that is meant for all watches of a gRPC stream. Such a
// response lacks Concord's extra header fields, so do not use it to detect whether the server is
// Concord or etcd.
const wholeStream = -1

// receive handles one response of the stream. It yields one batch for each revision with events.
func (f *watch) receive(r *pb.WatchResponse) error {
	h := kv.Header{Revision: kv.Revision(r.Header.GetRevision())}
	if r.WatchId != wholeStream {
		h = f.client.header(r.Header)
	}
	switch {
	case r.Canceled:
		return canceled(r)
	case r.Created:
		f.filter.created(r)
		return f.created(h.Revision)
	case len(r.Events) == 0:
		return f.progress(r, h.Revision)
	}
	f.quietUntil = 0
	for _, e := range r.Events {
		f.parts = append(f.parts, toEvent(e))
	}
	if r.Fragment {
		return nil
	}
	events := f.parts
	f.parts = nil
	for len(events) > 0 {
		// etcd can send several revisions in one response.
		rev := events[0].KV.ModRevision
		n := 1
		for n < len(events) && events[n].KV.ModRevision == rev {
			n++
		}
		if rev >= f.next { // each revision is yielded only once
			selected := f.filter.apply(events[:n:n])
			if len(selected) > 0 {
				if err := f.yieldBatch(kv.WatchBatch{Revision: rev, Events: selected}); err != nil {
					return err
				}
			}
			f.next = rev + 1
			f.seen = rev
		}
		events = events[n:]
	}
	return nil
}

// created handles the response with which the server confirms that it has created the watch. The
// watch receives one such response after each reconnection, but yields an empty batch only for the
// first.
func (f *watch) created(now kv.Revision) error {
	if f.opened {
		return nil
	}
	f.opened = true
	first := now
	if f.req.Start > 0 {
		first = min(now, f.req.Start-1)
	} else {
		f.next = now + 1
	}
	return f.yieldBatch(kv.WatchBatch{Revision: first})
}

// progress yields a progress notification. The yielded revision is never lower than the previous
// one, even if the member lags behind.
func (f *watch) progress(r *pb.WatchResponse, rev kv.Revision) error {
	forCaller := r.WatchId != wholeStream || f.progressAnswered()
	if !f.opened {
		return nil
	}
	if !forCaller {
		// Leave f.next unchanged, so that this stream drops no event even if a server sends a
		// notification too early.
		f.quietUntil = max(f.quietUntil, rev)
		f.seen = max(f.seen, rev)
		return nil
	}
	f.next = max(f.next, rev+1)
	return f.yieldBatch(kv.WatchBatch{Revision: max(rev, f.lastRevision)})
}

// yieldBatch passes b to the caller. It returns errStopped if the caller leaves its loop.
func (f *watch) yieldBatch(b kv.WatchBatch) error {
	select {
	case f.yielded <- struct{}{}:
	default:
	}
	f.lastRevision = b.Revision
	f.seen = max(f.seen, b.Revision)
	if !f.yield(b, nil) {
		f.stopped = true
		return errStopped
	}
	return nil
}

// canceled returns the error for a watch that the server has ended. Concord describes the cause
// with a gRPC status. etcd sends the compaction revision or a text.
func canceled(r *pb.WatchResponse) error {
	if x, _ := extension.Get[extension.WatchResponse](r); x.GetStatus() != nil {
		return fromStatus(status.ErrorProto(x.Status))
	}
	if r.CompactRevision != 0 {
		return &kv.CompactedError{Compacted: kv.Revision(r.CompactRevision)}
	}
	reason := r.CancelReason
	if _, text, ok := strings.Cut(reason, " desc = "); ok {
		reason = text
	}
	known := wire.EtcdError(reason)
	switch {
	case known == kv.ErrCompacted:
		return &kv.CompactedError{}
	case known != nil:
		return known
	}
	return kv.Errorf(kv.Internal, "the server ended the watch: %s", reason)
}

func toEvent(p *mvccpb.Event) kv.Event {
	e := kv.Event{KV: toKV(p.Kv)}
	if p.Type == mvccpb.Event_DELETE {
		e.Type = kv.DeleteEvent
		e.KV.Value = nil
	}
	if x, _ := extension.Get[extension.Event](p); x != nil {
		e.Match = kv.Match(min(x.Match, uint64(kv.MatchLeave)))
	}
	if p.PrevKv != nil {
		prev := toKV(p.PrevKv)
		e.Prev = &prev
	}
	return e
}
