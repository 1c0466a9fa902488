package grpcwire

import (
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/encoding/gzip"
	"google.golang.org/protobuf/proto"

	"github.com/concord-kv/concord/internal/server/grpcwire/flat"
)

// watchFunc is a gRPC service that serves each watch stream with a function.
type watchFunc struct {
	pb.UnimplementedWatchServer
	serve func(pb.Watch_WatchServer) error
}

func (s watchFunc) Watch(stream pb.Watch_WatchServer) error { return s.serve(stream) }

// openStream starts a gRPC server, and returns a stream that the function serve serves.
func openStream(ctx context.Context, t *testing.T, serve func(pb.Watch_WatchServer) error, options ...grpc.CallOption) pb.Watch_WatchClient {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := grpc.NewServer()
	pb.RegisterWatchServer(server, watchFunc{serve: serve})
	go func() { _ = server.Serve(l) }() // returns after Stop
	t.Cleanup(server.Stop)
	conn, err := grpc.NewClient(l.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	stream, err := pb.NewWatchClient(conn).Watch(ctx, options...)
	if err != nil {
		t.Fatal(err)
	}
	return stream
}

// randomResponses returns responses of different sizes. Several consecutive responses share a
// header.
func randomResponses(n int) (all []*pb.WatchResponse) {
	random := rand.New(rand.NewPCG(1, 2))
	header := new(pb.ResponseHeader)
	for range n {
		if random.IntN(4) == 0 {
			header = &pb.ResponseHeader{ClusterId: random.Uint64(), Revision: random.Int64()}
		}
		r := &pb.WatchResponse{Header: header, WatchId: random.Int64N(300)}
		for range random.IntN(3) {
			r.Events = append(r.Events, &mvccpb.Event{Kv: &mvccpb.KeyValue{Value: make([]byte, random.IntN(1000))}})
		}
		all = append(all, r)
	}
	return all
}

// sendInBatches sends the responses in order. It passes every hundredth response to stream.Send,
// and all other responses to SendBatch.
func sendInBatches(stream pb.Watch_WatchServer, responses []*pb.WatchResponse) error {
	if !canSend(stream.Context()) {
		return errors.New("this version of gRPC does not support batches")
	}
	b := flat.NewBatch()
	defer b.Free()
	for i, r := range responses {
		if i%100 == 1 { // the first response is a batch, which must also send the HTTP/2 headers
			if err := stream.Send(r); err != nil {
				return err
			}
			continue
		}
		events, _ := proto.Marshal(&pb.WatchResponse{Events: r.Events})
		b.Add(flat.Response{Header: r.Header, ID: uint64(r.WatchId), Encoded: events})
		if b.IsFull() || i%100 == 0 || i == len(responses)-1 {
			if err := SendBatch(stream.Context(), b); err != nil {
				return err
			}
			b.Reset()
		}
	}
	return nil
}

func TestBatchArrivesAsSeparateResponses(t *testing.T) {
	for name, options := range map[string][]grpc.CallOption{"plain": nil, "compressed": {grpc.UseCompressor(gzip.Name)}} {
		t.Run(name, func(t *testing.T) {
			want := randomResponses(2000) // larger than the windows of flow control
			stream := openStream(t.Context(), t, func(s pb.Watch_WatchServer) error { return sendInBatches(s, want) }, options...)
			for i := range want {
				if got, err := stream.Recv(); err != nil || !proto.Equal(got, want[i]) {
					t.Fatalf("response %d is %v (error %v), want %v", i, got, err, want[i])
				}
			}
			if got, err := stream.Recv(); err != io.EOF {
				t.Errorf("after the last response, got %v (error %v), want the end of the stream", got, err)
			}
		})
	}
}

// If the client does not read, Send must block and then fail at the end of the stream.
func TestSendObeysFlowControl(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	const batches = 4096 // 64 MiB, four times the largest window of gRPC
	sent := make(chan int, 1)
	stream := openStream(ctx, t, func(s pb.Watch_WatchServer) error {
		b := flat.NewBatch()
		for !b.IsFull() {
			b.Add(flat.Response{Header: &pb.ResponseHeader{Revision: 1}})
		}
		n := 0
		for n < batches && SendBatch(s.Context(), b) == nil {
			n++
		}
		sent <- n
		return nil
	})
	if _, err := stream.Recv(); err != nil {
		t.Fatal(err)
	}
	cancel()
	if n := <-sent; n == batches {
		t.Errorf("the server has sent all %d batches, although the client has read only one response", n)
	}
}

func TestCanSendNeedsAStream(t *testing.T) {
	if canSend(t.Context()) {
		t.Error("canSend returned true for a context without a gRPC stream")
	}
}
