package etcdapi

import (
	"context"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/concord-kv/concord/internal/api/gate"
	"github.com/concord-kv/concord/kv"
)

const (
	// blockedWatchBytes estimates the memory of a watch that is waiting to send: its goroutine and
	// its events.
	blockedWatchBytes = 12 << 10
	// blockedBatch is a number of watches. A stream reserves memory for watches that are blocked on
	// sending in batches of this size, not one by one.
	blockedBatch = 64
	// smallWatchBytes is how many bytes the start and end keys of a watch may have before the watch
	// must reserve extra memory; see [gate.CallerLimits.AddWatch].
	smallWatchBytes = 256
)

// watchMemory limits the memory of a watchStream.
type watchMemory struct {
	// Set by init, then read only.
	limits  gate.StreamMemory
	reserve func(context.Context, int64) (func(), error) // reserveEvents, shared by all watches

	// blocked is the number of watches that wait for the mutex of the stream.
	blocked atomic.Int64
	// This context is canceled once the stream's latest large response has been delivered. The
	// pointer is nil before the first large response.
	delivered atomic.Pointer[context.Context]
}

func (m *watchMemory) init(limits gate.StreamMemory) { m.limits, m.reserve = limits, m.reserveEvents }

// reserveEvents reserves memory for watch events, and returns a function that releases it. It
// implements [kv.WatchRequest.Reserve].
func (m *watchMemory) reserveEvents(ctx context.Context, bytes int64) (func(), error) {
	release, err := m.limits.ReserveEvents(ctx, bytes)
	if err != nil {
		return nil, err
	}
	return func() {
		// gRPC's Send only queues a response. Keep the memory reserved until the response has left
		// that queue.
		if delivered := m.delivered.Load(); delivered != nil && (*delivered).Err() == nil {
			context.AfterFunc(*delivered, release)
		} else {
			release()
		}
	}, nil
}

// sendLarge sends a large watch response, which counts towards the memory limit until it is
// delivered. The caller holds mu.
func (ws *watchStream) sendLarge(r *pb.WatchResponse) {
	// This context is canceled when the response has been delivered, so that its memory can be
	// released.
	delivered, done := context.WithCancel(context.Background())
	ws.memory.delivered.Store(&delivered)
	limits := ws.memory.limits // the callback below must not capture ws; see API.responses
	ws.api.responses.Store(r, func() { limits.AfterDelivery(done) })
	ws.send(r)
	if ws.api.ReleaseFunc(r) != nil { // gRPC has not encoded the response
		done()
	}
}

// lockForWatch locks mu on behalf of a watch that wants to send.
func (ws *watchStream) lockForWatch() {
	if ws.mu.TryLock() {
		return
	}
	defer ws.memory.blocked.Add(-1)
	// Count the watches that are blocked on sending, and reserve memory for each batch of them.
	// They pile up if the client stops reading, so end the stream when the reservation fails.
	if ws.memory.blocked.Add(1)%blockedBatch == 0 {
		if remove, err := ws.memory.limits.Add(blockedBatch * blockedWatchBytes); err != nil {
			ws.cancel(toStatus(kv.ErrSlowReader))
		} else {
			defer remove()
		}
	}
	ws.mu.Lock()
}

// addMemory adds bytes to the client's memory usage until the watch ends.
func (w *watch) addMemory(bytes int64) error {
	if bytes <= smallWatchBytes {
		return nil
	}
	remove, err := w.stream.memory.limits.Add(bytes)
	if err == nil {
		release := w.release
		w.release = func() { remove(); release() }
	}
	return err
}
