package etcdapi

import (
	"context"
	"runtime"
	"testing"
	"weak"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/concord-kv/concord/internal/api/gate"
	"github.com/concord-kv/concord/kv"
)

// fakeReserve is a CallerLimits that has no memory until a call waits for it.
type fakeReserve struct {
	gate.NoLimits
	reserved, waits int64
}

func (f *fakeReserve) ReserveResult(_ context.Context, _ gate.Origin, bytes int64, wait bool) (func(), error) {
	if !wait {
		return nil, kv.ErrOverloaded
	}
	f.waits++
	f.reserved += bytes
	return func() { f.reserved -= bytes }, nil
}

// sizedStore is a store whose reads return a value of the given size.
type sizedStore struct {
	kv.Store
	size int
}

func (s *sizedStore) Range(_ context.Context, r kv.Range) (kv.RangeResult, error) {
	if err := r.Reserve(int64(s.size)); err != nil {
		s.size += s.size / 2 // other clients write before the read is repeated
		return kv.RangeResult{}, err
	}
	return kv.RangeResult{KVs: []kv.KeyValue{{Key: r.Key, Value: make([]byte, s.size)}}}, nil
}

// TestReserveResult checks that a read waits for memory, also if its result grows meanwhile, and
// that the memory is reserved until the response was sent.
func TestReserveResult(t *testing.T) {
	limits := &fakeReserve{}
	store := &sizedStore{size: 100_000}
	a := New(gate.New(nil, gate.Config{CallerLimits: limits}), Options{})
	memory := a.resultMemory(t.Context())
	if err := memory.Reserve(gate.UnreservedBytes); err != nil || memory.ReleaseFunc() != nil {
		t.Errorf("a small result reserves memory: %v, with error %v, want no reservation", memory.ReleaseFunc() != nil, err)
	}
	reads := 0
	res, err := readResult(&memory, func() (kv.RangeResult, error) {
		reads++
		if reads > 2 {
			store.size = 200_000
		}
		return store.Range(t.Context(), kv.Range{Key: []byte("a"), Reserve: memory.Reserve})
	})
	if err != nil || len(res.KVs) != 1 {
		t.Fatalf("the read returned %d keys and error %v, want 1 key", len(res.KVs), err)
	}
	if limits.reserved < 200_000 {
		t.Errorf("%d bytes are reserved, want at least 200000", limits.reserved)
	}
	response := new(pb.RangeResponse)
	a.releaseAfter(&memory, response)
	release := a.ReleaseFunc(response)
	if release == nil {
		t.Fatal("there is no function to release the memory of the response")
	}
	release()
	if limits.reserved != 0 {
		t.Errorf("%d bytes are reserved after the response was sent, want 0", limits.reserved)
	}
}

// unsentStream encodes responses like the codec of the server, but never sends them.
type unsentStream struct {
	pb.Watch_WatchServer
	api     *API
	release func()
}

func (s *unsentStream) Send(r *pb.WatchResponse) error {
	s.release = s.api.ReleaseFunc(r)
	return nil
}

// Each large response has a callback that releases its reserved memory. gRPC can keep this callback
// after the connection was closed. The garbage collector must still be able to free the stream.
func TestReleaseFuncDoesNotRetainWatchStream(t *testing.T) {
	stream := &unsentStream{api: new(API)}
	ws := &watchStream{api: stream.api, stream: stream}
	ws.memory.init(gate.NoLimits{})
	ws.sendLarge(new(pb.WatchResponse))
	release, delivered, retained := stream.release, *ws.memory.delivered.Load(), weak.Make(stream)

	runtime.GC()
	if retained.Value() != nil {
		t.Error("the release function keeps the stream in memory")
	}
	if delivered.Err() != nil {
		t.Error("the response counts as delivered before the call of the release function")
	}
	release()
	if delivered.Err() == nil {
		t.Error("the response does not count as delivered after the call of the release function")
	}
}
