package main

import (
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/concord-kv/concord/internal/server/grpcwire"
	"github.com/concord-kv/concord/internal/server/grpcwire/flat"
)

// watchStreams contains the open watch streams. It sends the event of each put to all watches, even
// to watches of other keys.
type watchStreams struct {
	mu       sync.Mutex
	revision int64
	open     map[*watchStream]bool
	prevKV   bool // a watch has requested previous values
}

// watchStream is a gRPC stream with watches. watchStreams.mu guards its fields.
type watchStream struct {
	wake    chan struct{}
	watches int64  // number of watches; their IDs start at 0
	events  []byte // encoded events that were not sent yet
}

// publish passes the event of a put to all streams, and returns the revision of the put.
func (w *watchStreams) publish(r *pb.PutRequest) int64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.revision++
	if len(w.open) == 0 {
		return w.revision
	}
	event := &mvccpb.Event{Kv: &mvccpb.KeyValue{Key: r.Key, Value: r.Value, CreateRevision: 1, ModRevision: w.revision, Version: 1}}
	if w.prevKV {
		event.PrevKv = event.Kv
	}
	encoded := encode(&pb.WatchResponse{Events: []*mvccpb.Event{event}})
	for s := range w.open {
		s.events = append(s.events, encoded...)
		s.wakeUp()
	}
	return w.revision
}

func (s *watchStream) wakeUp() {
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// Watch serves a watch stream. It combines all pending events into one response for each watch.
func (s *server) Watch(stream pb.Watch_WatchServer) error {
	all, own := &s.streams, &watchStream{wake: make(chan struct{}, 1)}
	all.mu.Lock()
	all.open[own] = true
	all.mu.Unlock()
	defer func() {
		all.mu.Lock()
		defer all.mu.Unlock()
		delete(all.open, own)
	}()
	go func() {
		for r, err := stream.Recv(); err == nil; r, err = stream.Recv() {
			all.mu.Lock()
			all.prevKV = r.GetCreateRequest().GetPrevKv()
			own.watches++
			own.wakeUp()
			all.mu.Unlock()
		}
	}()
	for created := int64(0); ; {
		select {
		case <-stream.Context().Done():
			return nil
		case <-own.wake:
		}
		all.mu.Lock()
		watches, events, h := own.watches, own.events, header(all.revision)
		own.events = nil
		all.mu.Unlock()
		for ; created < watches; created++ {
			if err := stream.Send(&pb.WatchResponse{Header: h, WatchId: created, Created: true}); err != nil {
				return err
			}
		}
		if err := sendEvents(stream, h, watches, events); err != nil {
			return err
		}
	}
}

// sendEvents sends one response with the events to each watch. Like Concord, it passes
// several small responses to gRPC with one call.
func sendEvents(stream pb.Watch_WatchServer, h *pb.ResponseHeader, watches int64, events []byte) (err error) {
	batch := flat.NewBatch()
	defer batch.Free()
	for id := int64(0); id < watches && len(events) > 0 && err == nil; id++ {
		if watches == 1 || len(events) > 2<<10 {
			response := &pb.WatchResponse{Header: h, WatchId: id}
			response.ProtoReflect().SetUnknown(events)
			err = stream.Send(response)
			continue
		}
		batch.Add(flat.Response{Header: h, ID: uint64(id), Encoded: events})
		if batch.IsFull() || id == watches-1 {
			err = grpcwire.SendBatch(stream.Context(), batch)
			batch.Reset()
		}
	}
	return err
}
