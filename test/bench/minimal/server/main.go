// Command server is the minimal server of the benchmarks. It does only the work that every store with etcd's API must
// do: it receives a gRPC request, syncs a write to disk, and sends the response and the watch events. It stores no keys.
// Its results show how fast a store can be with gRPC and with the same clients.
//
// The command accepts the arguments that the benchmark passes to 'concord serve'.
package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"os"
	"runtime/debug"
	"slices"
	"strings"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"

	"github.com/concord-kv/concord/internal/server/grpcwire"
	"github.com/concord-kv/concord/internal/server/grpcwire/flat"
)

func main() {
	debug.SetGCPercent(400) // as 'concord serve' with a small heap
	s := &server{log: openLog(argument("--data-dir"), argument("--name"), argument("--peers"))}
	s.streams.open = map[*watchStream]bool{}
	l, err := net.Listen("tcp", argument("--client-addr"))
	must(err)
	g := grpc.NewServer(grpc.NumStreamWorkers(256), grpc.StaticStreamWindowSize(256<<10), grpc.StaticConnWindowSize(16<<20),
		grpc.ForceServerCodecV2(codec{encoding.GetCodecV2("proto")}))
	pb.RegisterKVServer(g, s)
	pb.RegisterLeaseServer(g, s)
	pb.RegisterWatchServer(g, s)
	pb.RegisterMaintenanceServer(g, s)
	must(g.Serve(l))
}

// argument returns the value of a command-line flag, or "".
func argument(flag string) string {
	if i := slices.Index(os.Args, flag); i >= 0 {
		return os.Args[i+1]
	}
	return ""
}

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

// codec is a gRPC codec that sends already encoded keys and events without copying them. The server passes these bytes to the codec by
// storing them as the unknown protobuf fields of the response.
type codec struct{ encoding.CodecV2 }

func (c codec) Marshal(v any) (mem.BufferSlice, error) {
	m := v.(proto.Message).ProtoReflect()
	encoded := m.GetUnknown()
	if mem.IsBelowBufferPoolingThreshold(len(encoded)) {
		return c.CodecV2.Marshal(v)
	}
	m.SetUnknown(nil)
	data, err := c.CodecV2.Marshal(v)
	return append(data, mem.SliceBuffer(encoded)), err
}

func encode(m proto.Message) []byte {
	data, err := proto.Marshal(m)
	must(err)
	return data
}

// server implements the gRPC methods that the benchmarks call.
type server struct {
	pb.UnimplementedKVServer
	pb.UnimplementedLeaseServer
	pb.UnimplementedWatchServer
	pb.UnimplementedMaintenanceServer

	log     *syncedLog
	streams watchStreams
	values  sync.Map // encoded range responses, by the size of the value
}

func header(revision int64) *pb.ResponseHeader {
	return &pb.ResponseHeader{ClusterId: 1, MemberId: 1, Revision: revision, RaftTerm: 1}
}

// Status reports this server as the leader.
func (s *server) Status(context.Context, *pb.StatusRequest) (*pb.StatusResponse, error) {
	return &pb.StatusResponse{Header: header(1), Leader: 1}, nil
}

func (s *server) Put(_ context.Context, r *pb.PutRequest) (*pb.PutResponse, error) {
	<-s.log.append(r.Key, r.Value)
	return &pb.PutResponse{Header: header(s.streams.publish(r))}, nil
}

// Txn executes the first operation of a transaction, which must be a put.
func (s *server) Txn(ctx context.Context, r *pb.TxnRequest) (*pb.TxnResponse, error) {
	put, err := s.Put(ctx, r.Success[0].GetRequestPut())
	result := &pb.ResponseOp{Response: &pb.ResponseOp_ResponsePut{ResponsePut: put}}
	return &pb.TxnResponse{Header: put.Header, Succeeded: true, Responses: []*pb.ResponseOp{result}}, err
}

// Range returns one key. The value has N bytes if the key starts with "vN-", and otherwise 256 bytes.
func (s *server) Range(_ context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error) {
	prefix, _, large := strings.Cut(string(r.Key), "-")
	if !large {
		prefix = "v256"
	}
	encoded, ok := s.values.Load(prefix)
	if !ok {
		var size int
		if _, err := fmt.Sscanf(prefix, "v%d", &size); err != nil {
			return nil, err
		}
		encoded = encode(&pb.RangeResponse{Kvs: []*mvccpb.KeyValue{{Key: r.Key, Value: bytes.Repeat([]byte("v"), size)}}})
		s.values.Store(prefix, encoded)
	}
	response := &pb.RangeResponse{Header: header(1), Count: 1}
	response.ProtoReflect().SetUnknown(encoded.([]byte))
	return response, nil
}

func (s *server) LeaseGrant(_ context.Context, r *pb.LeaseGrantRequest) (*pb.LeaseGrantResponse, error) {
	return &pb.LeaseGrantResponse{Header: header(1), ID: r.ID, TTL: r.TTL}, nil
}

// renewal is a lease renewal that waits until the log is synced.
type renewal struct {
	id     int64
	synced <-chan struct{}
}

// LeaseKeepAlive syncs each renewal to disk, like Concord. etcd renews a lease only in memory.
func (s *server) LeaseKeepAlive(stream pb.Lease_LeaseKeepAliveServer) error {
	var waiting chan renewal // nil until the second request: most streams have only one request
	var sending sync.WaitGroup
	defer sending.Wait()
	for first := true; ; first = false {
		r, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		next := renewal{r.ID, s.log.append(make([]byte, 8))}
		if first {
			<-next.synced
			_ = stream.Send(&pb.LeaseKeepAliveResponse{Header: header(1), ID: next.id, TTL: 3600}) // after an error, Recv also fails
			continue
		}
		if waiting == nil {
			waiting = make(chan renewal, 1024)
			defer close(waiting)
			sending.Go(func() { respondInBatches(stream.Context(), waiting) })
		}
		waiting <- next
	}
}

// respondInBatches answers lease renewals after they are on disk. Like Concord, it sends several responses in one batch.
func respondInBatches(ctx context.Context, waiting <-chan renewal) {
	batch, h := flat.NewBatch(), header(1)
	defer batch.Free()
	for r := range waiting {
		for more := len(waiting); ; more-- {
			<-r.synced
			batch.Add(flat.Response{Header: h, ID: uint64(r.id), TTL: 3600})
			if more == 0 {
				break
			}
			r = <-waiting
		}
		_ = grpcwire.SendBatch(ctx, batch) // after an error, Recv also fails
		batch.Reset()
	}
}
