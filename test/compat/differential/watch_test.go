package differential

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/encoding/prototext"
)

// settleTime is the maximum time until both servers have sent the same events.
const settleTime = 20 * time.Second

// watchStream collects the responses of one server on a watch stream.
type watchStream struct {
	pb.Watch_WatchClient
	mu sync.Mutex
	// control contains the responses without events, in order.
	control []*pb.WatchResponse
	// events contains the events of each watch, in order.
	events map[int64][]*mvccpb.Event
	err    error
	more   chan struct{}
}

func newWatchStream(ctx context.Context, c *grpc.ClientConn) (*watchStream, error) {
	stream, err := pb.NewWatchClient(c).Watch(ctx)
	if err != nil {
		return nil, err
	}
	s := &watchStream{Watch_WatchClient: stream, events: map[int64][]*mvccpb.Event{}, more: make(chan struct{}, 1)}
	go s.receive()
	return s, nil
}

func (s *watchStream) receive() {
	for {
		resp, err := s.Recv()
		s.mu.Lock()
		if err == nil {
			err = s.take(resp)
		}
		s.err = err
		s.mu.Unlock()
		select {
		case s.more <- struct{}{}:
		default:
		}
		if err != nil {
			return
		}
	}
}

// take checks a response and stores its content. The caller holds mu.
func (s *watchStream) take(r *pb.WatchResponse) error {
	if len(r.Events) == 0 {
		if r.Created {
			delete(s.events, r.WatchId) // events of an earlier watch with this ID
		}
		s.control = append(s.control, r)
		return nil
	}
	if r.Created || r.Canceled || r.CancelReason != "" || r.CompactRevision != 0 || r.Fragment {
		return fmt.Errorf("response with events and other content: %v", r)
	}
	have := s.events[r.WatchId]
	first, last := r.Events[0].Kv.ModRevision, r.Events[len(r.Events)-1].Kv.ModRevision
	if n := len(have); n > 0 && have[n-1].Kv.ModRevision >= first {
		return fmt.Errorf("revision %d is split or not in order: %v", first, r)
	}
	if r.Header.Revision < last {
		return fmt.Errorf("the header revision is lower than the event revisions: %v", r)
	}
	s.events[r.WatchId] = append(have, r.Events...)
	return nil
}

// watchPair is one watch stream on both servers.
type watchPair struct {
	etcd, concord *watchStream
	member        *grpc.ClientConn // the Concord member of this stream
	cancel        context.CancelFunc
	ids           []int64
	latestStart   int64 // the highest start revision that a watch has requested
	// seen is the number of responses without events that have been compared.
	seen int
}

func (r *runner) newWatchPair() *watchPair {
	ctx, cancel := context.WithCancel(context.Background())
	r.tb.Cleanup(cancel)
	etcd, err := newWatchStream(ctx, r.pair.etcd.Conns[0])
	if err != nil {
		r.tb.Fatal(err)
	}
	member := r.conn()
	concord, err := newWatchStream(ctx, member)
	if err != nil {
		r.tb.Fatal(err)
	}
	return &watchPair{etcd: etcd, concord: concord, member: member, cancel: cancel}
}

// maxStreams and maxWatches limit the work per event.
const maxStreams, maxWatches = 3, 12

// syncTime is the maximum time in which etcd brings a watch from an old revision up to
// date. etcd does this every 100 ms.
const syncTime = 500 * time.Millisecond

// sync waits until all watches are up to date. Before that, etcd ignores progress
// requests, and ends watches at a compaction even if they lose no events.
func (r *runner) sync() {
	r.settle()
	if wait := time.Until(r.lastOldWatch.Add(syncTime)); wait > 0 {
		time.Sleep(wait)
	}
}

// unknownWatch is an ID that no watch has.
const unknownWatch = 99

// watch creates or cancels a watch, or requests progress.
func (r *runner) watch() {
	if len(r.streams) < maxStreams {
		r.streams = append(r.streams, r.newWatchPair())
	}
	i := r.IntN(len(r.streams))
	w := r.streams[i]
	switch n := r.IntN(20); {
	case len(w.ids) > maxWatches || n == 0:
		r.endStream(i)
	case n < 13:
		if r.createWatch(w) {
			// etcd does not release the ID of the watch, and reports no more progress
			// on the stream.
			r.endStream(i)
		}
	case n < 17:
		id := int64(unknownWatch)
		if len(w.ids) > 0 && r.chance(90) {
			k := r.IntN(len(w.ids))
			id = w.ids[k]
			w.ids = slices.Delete(w.ids, k, k+1)
		}
		// After a cancellation, a server may omit events that it has not sent yet.
		r.settle()
		r.sendWatch(w, &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CancelRequest{
			CancelRequest: &pb.WatchCancelRequest{WatchId: id},
		}})
		r.settle()
	case w.latestStart > r.revision:
		// etcd ignores progress requests while a watch starts in the future. Concord answers them
		// one revision earlier.
	default:
		r.sync()
		r.sendWatch(w, &pb.WatchRequest{RequestUnion: &pb.WatchRequest_ProgressRequest{
			ProgressRequest: &pb.WatchProgressRequest{},
		}})
		r.settle()
	}
}

func (r *runner) endStream(i int) {
	r.settle()
	r.note("end of a watch stream")
	r.streams[i].cancel()
	r.streams = slices.Delete(r.streams, i, i+1)
}

// createWatch reports whether the watch began before the compacted revision.
func (r *runner) createWatch(w *watchPair) (compacted bool) {
	c := &pb.WatchCreateRequest{Key: r.key(), RangeEnd: r.end(), PrevKv: r.chance(50), ProgressNotify: r.chance(20), Fragment: r.chance(20)}
	if r.chance(60) {
		c.StartRevision, r.lastOldWatch = r.oldRevision(), time.Now()
	}
	w.latestStart = max(w.latestStart, c.StartRevision)
	if r.chance(15) {
		c.WatchId = 1 + r.Int64N(20)
	}
	for range r.IntN(8) / 6 {
		c.Filters = append(c.Filters, pb.WatchCreateRequest_FilterType(r.IntN(3)))
	}
	before := w.seen
	r.sendWatch(w, &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: c}})
	r.settle()
	for _, resp := range w.etcd.control[min(before, len(w.etcd.control)):] {
		compacted = compacted || resp.CompactRevision != 0
		if resp.Created && !resp.Canceled {
			w.ids = append(w.ids, resp.WatchId)
		} else if k := slices.Index(w.ids, resp.WatchId); resp.Canceled && k >= 0 {
			w.ids = slices.Delete(w.ids, k, k+1)
		}
	}
	return compacted
}

func (r *runner) sendWatch(w *watchPair, req *pb.WatchRequest) {
	r.note(fmt.Sprintf("stream %p %s", w, prototext.MarshalOptions{}.Format(req)))
	r.counts["Watch"]++
	// The header of a response contains the revision of the responding member. A
	// linearizable read updates the member.
	ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
	defer cancel()
	if _, err := pb.NewKVClient(w.member).Range(ctx, &pb.RangeRequest{Key: []byte("a")}); err != nil {
		r.tb.Error("concord", err)
	}
	if err := w.etcd.Send(req); err != nil {
		r.tb.Error("etcd", err)
	}
	if err := w.concord.Send(req); err != nil {
		r.tb.Error("concord", err)
	}
	// Servers respond to every creation, to cancellations of existing watches, and to
	// progress requests if the stream has watches.
	if c := req.GetCancelRequest(); c == nil && (len(w.ids) > 0 || req.GetProgressRequest() == nil) || c != nil && c.WatchId != unknownWatch {
		w.seen++
	}
}

// settle waits until both servers have sent the same events on every stream.
func (r *runner) settle() {
	deadline := time.NewTimer(settleTime)
	defer deadline.Stop()
	for _, w := range r.streams {
		for {
			same, why := w.same()
			if same {
				break
			}
			select {
			case <-w.etcd.more:
			case <-w.concord.more:
			case <-deadline.C:
				r.differ++
				r.tb.Errorf("watches differ on stream %p: %s", w, why)
				return
			}
		}
	}
}

// same compares the received responses, and discards the compared events.
func (w *watchPair) same() (bool, string) {
	w.etcd.mu.Lock()
	defer w.etcd.mu.Unlock()
	w.concord.mu.Lock()
	defer w.concord.mu.Unlock()
	if w.etcd.err != nil || w.concord.err != nil {
		return false, fmt.Sprintf("etcd: %v, concord: %v", w.etcd.err, w.concord.err)
	}
	if len(w.etcd.control) < w.seen || len(w.etcd.control) != len(w.concord.control) {
		return false, fmt.Sprintf("want %d responses without events\n   etcd: %v\nconcord: %v", w.seen, w.etcd.control, w.concord.control)
	}
	for i := range w.etcd.control {
		if a, b := (response{msg: w.etcd.control[i]}), (response{msg: w.concord.control[i]}); !equal(a, b) {
			return false, fmt.Sprintf("response %d\n   etcd: %v\nconcord: %v", i, a, b)
		}
	}
	for _, id := range w.watchIDs() {
		a, b := &pb.WatchResponse{Events: w.etcd.events[id]}, &pb.WatchResponse{Events: w.concord.events[id]}
		if !equal(response{msg: a}, response{msg: b}) {
			return false, fmt.Sprintf("events of watch %d\n   etcd: %v\nconcord: %v", id, a, b)
		}
	}
	for _, id := range w.watchIDs() {
		for _, s := range []*watchStream{w.etcd, w.concord} {
			if e := s.events[id]; len(e) > 1 {
				s.events[id] = e[len(e)-1:] // the last event shows which revision must follow
			}
		}
	}
	w.seen = len(w.etcd.control)
	return true, ""
}

// watchIDs returns the IDs of the watches that have events. The caller holds both
// locks.
func (w *watchPair) watchIDs() (ids []int64) {
	for _, s := range []*watchStream{w.etcd, w.concord} {
		for id := range s.events {
			if !slices.Contains(ids, id) {
				ids = append(ids, id)
			}
		}
	}
	slices.Sort(ids)
	return ids
}
