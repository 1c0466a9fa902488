package server_test

import (
	"bytes"
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	spb "google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/concord-kv/concord/internal/api/extension"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest"
	"github.com/concord-kv/concord/server"
	"github.com/concord-kv/concord/test/harness/poll"
)

// waitingStore lets reads of the key "wait" wait until their context ends or release is closed.
type waitingStore struct {
	kv.Store
	waiting, canceled atomic.Int64
	release           chan struct{}
}

func (s *waitingStore) Range(ctx context.Context, r kv.Range) (kv.RangeResult, error) {
	if string(r.Key) == "wait" {
		s.waiting.Add(1)
		select {
		case <-ctx.Done():
			s.canceled.Add(1)
			return kv.RangeResult{}, context.Cause(ctx)
		case <-s.release:
		}
	}
	return s.Store.Range(ctx, r)
}

func openCallStream(t *testing.T) (_ grpc.ClientStream, _ *waitingStore, stop func()) {
	t.Helper()
	store := &waitingStore{Store: kvtest.NewModel(kv.Limits{}), release: make(chan struct{})}
	addrs, stop := start(t, store, new(testCluster), server.Config{Drain: time.Hour})
	conn := dial(t, addrs[0].String(), insecure.NewCredentials())
	stream, err := conn.NewStream(t.Context(), &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, extension.CombinedMethod)
	if err != nil {
		t.Fatal(err)
	}
	return stream, store, stop
}

func readItem(call uint64, key string) extension.Item {
	data, _ := proto.Marshal(&pb.RangeRequest{Key: []byte(key)})
	return extension.Item{Call: call, Kind: extension.KindRange, Data: data}
}

func sendItems(t *testing.T, stream grpc.ClientStream, items ...extension.Item) {
	t.Helper()
	var batch extension.Batch
	for _, item := range items {
		batch = batch.Append(item)
	}
	if err := stream.SendMsg(batch.Message()); err != nil {
		t.Fatal(err)
	}
}

func receiveBatch(stream grpc.ClientStream) (extension.Batch, error) {
	m := new(emptypb.Empty)
	err := stream.RecvMsg(m)
	return extension.Batch(m.ProtoReflect().GetUnknown()), err
}

// receiveResults returns the next n results in the order of their completion, with their parts
// joined.
func receiveResults(t *testing.T, stream grpc.ClientStream, n int) (results []extension.Item) {
	t.Helper()
	parts := map[uint64][]byte{}
	for len(results) < n {
		batch, err := receiveBatch(stream)
		if err != nil || len(batch) > extension.MaxBatchBytes {
			t.Fatalf("after %d of %d results: a message of %d bytes, error %v", len(results), n, len(batch), err)
		}
		for item, err := range batch.Items() {
			if err != nil {
				t.Fatal(err)
			}
			parts[item.Call] = append(parts[item.Call], item.Data...)
			if item.Kind != extension.KindPart {
				item.Data = parts[item.Call]
				results = append(results, item)
			}
		}
	}
	return results
}

func codeOfResult(t *testing.T, result extension.Item) codes.Code {
	t.Helper()
	var failure spb.Status
	if result.Kind == extension.KindStatus {
		if err := proto.Unmarshal(result.Data, &failure); err != nil {
			t.Fatal(err)
		}
	}
	return codes.Code(failure.Code)
}

func TestCombinedCallsHaveTheirOwnResults(t *testing.T) {
	t.Parallel()
	stream, store, _ := openCallStream(t)
	late := readItem(2, "wait")
	late.TimeoutMs = 1
	undecodable := extension.Item{Call: 5, Kind: extension.KindPut, Data: []byte{0xff}}
	sendItems(t, stream, readItem(1, "wait"), late, readItem(3, "a"), readItem(4, ""), undecodable, readItem(6, "wait"))
	sendItems(t, stream, extension.Item{Call: 6, Kind: extension.KindCancel}, extension.Item{Call: 99, Kind: extension.KindCancel})
	want := map[uint64]codes.Code{2: codes.DeadlineExceeded, 3: codes.OK, 4: codes.InvalidArgument, 5: codes.Internal, 6: codes.Canceled}
	for _, result := range receiveResults(t, stream, len(want)) {
		if code, ok := want[result.Call]; !ok || codeOfResult(t, result) != code {
			t.Errorf("call %d has the code %v, want one of %v", result.Call, codeOfResult(t, result), want)
		}
	}
	if err := stream.CloseSend(); err != nil {
		t.Fatal(err)
	}
	close(store.release)
	if last := receiveResults(t, stream, 1)[0]; last.Call != 1 || last.Kind != extension.KindResponse {
		t.Errorf("the last result is %v, want the response of call 1", last)
	}
}

func TestCombinedCallsExpireSeparately(t *testing.T) {
	t.Parallel()
	stream, store, _ := openCallStream(t)
	began := time.Now()
	for _, ms := range []uint64{3_600_000, 40, 1, 20} {
		item := readItem(ms, "wait")
		item.TimeoutMs = ms
		sendItems(t, stream, item)
	}
	for left := 3; left > 0; {
		for _, result := range receiveResults(t, stream, 1) {
			left--
			if code, took := codeOfResult(t, result), time.Since(began); code != codes.DeadlineExceeded || took.Milliseconds() < int64(result.Call) {
				t.Errorf("a call ended with %v after %v, want DeadlineExceeded after %d ms", code, took, result.Call)
			}
		}
	}
	sendItems(t, stream, extension.Item{Kind: extension.KindResponse})
	poll.Until(t, "the end of the stream has canceled the last call", func() bool { return store.canceled.Load() == 4 })
}

func TestLargeCombinedResultDoesNotDelayOthers(t *testing.T) {
	t.Parallel()
	stream, store, _ := openCallStream(t)
	value := bytes.Repeat([]byte("0123456789"), 100_000)
	if _, err := kv.Put(t.Context(), store, "large", value); err != nil {
		t.Fatal(err)
	}
	const reads = 40 // more than the flow-control windows hold
	for call := range uint64(reads) {
		sendItems(t, stream, readItem(call+1, "large"))
	}
	sendItems(t, stream, readItem(0, "small"))
	results := receiveResults(t, stream, reads+1)
	if i := slices.IndexFunc(results, func(r extension.Item) bool { return r.Call == 0 }); i > reads/2 {
		t.Errorf("the small result arrived after %d large ones, want at most %d", i, reads/2)
	}
	for _, result := range results {
		var r pb.RangeResponse
		if err := proto.Unmarshal(result.Data, &r); err != nil || result.Call > 0 && !bytes.Equal(r.Kvs[0].Value, value) {
			t.Fatalf("call %d has a wrong value, error %v", result.Call, err)
		}
	}
}

func TestCombinedStreamLimitsItsCalls(t *testing.T) {
	t.Parallel()
	stream, store, _ := openCallStream(t)
	const calls = extension.MaxCombinedCalls + 100
	for call := range uint64(calls) {
		sendItems(t, stream, readItem(call, "wait"))
	}
	poll.Until(t, "the calls have started", func() bool { return store.waiting.Load() >= extension.MaxCombinedCalls })
	if n := store.waiting.Load(); n != extension.MaxCombinedCalls {
		t.Errorf("%d calls run at the same time, want %d", n, extension.MaxCombinedCalls)
	}
	close(store.release)
	receiveResults(t, stream, calls)
}

func TestInvalidCombinedMessages(t *testing.T) {
	t.Parallel()
	for name, message := range map[string]extension.Batch{
		"unknown kind":  extension.Batch(nil).Append(extension.Item{Call: 1, Kind: extension.KindResponse}),
		"repeated call": extension.Batch(nil).Append(readItem(1, "wait")).Append(readItem(1, "wait")),
		"truncated":     extension.Batch(nil).Append(readItem(1, "a"))[:5],
		"too large":     extension.Batch(nil).Append(readItem(1, string(make([]byte, extension.MaxBatchBytes)))),
	} {
		stream, _, _ := openCallStream(t)
		err := send(stream, message.Message())
		for err == nil {
			_, err = receiveBatch(stream)
		}
		if status.Code(err) != codes.InvalidArgument {
			t.Errorf("%s: the stream ended with %v, want the code InvalidArgument", name, err)
		}
	}
}

// Clients rely on the status of a member that stops.
func TestStopCompletesCombinedCalls(t *testing.T) {
	t.Parallel()
	stream, store, stop := openCallStream(t)
	sendItems(t, stream, readItem(1, "wait"))
	poll.Until(t, "the call has started", func() bool { return store.waiting.Load() == 1 })
	stopped := make(chan struct{})
	go func() {
		defer close(stopped)
		stop()
	}()
	close(store.release)
	if result := receiveResults(t, stream, 1)[0]; result.Kind != extension.KindResponse {
		t.Errorf("the call in progress returned %+v, want its response", result)
	}
	if _, err := receiveBatch(stream); rpctypes.Error(err) != rpctypes.ErrStopped {
		t.Errorf("the stream ended with %v, want %v", err, rpctypes.ErrStopped)
	}
	<-stopped
}
