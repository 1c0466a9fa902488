package etcdapi_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/concord-kv/concord/internal/api/etcdapi/lockpb"
	"github.com/concord-kv/concord/kv"
)

// electingCluster has no leader at first. Its election ends, if at all, while a read waits.
type electingCluster struct {
	cluster
	succeeds bool
	elected  atomic.Uint64
}

func (c *electingCluster) Members(ctx context.Context) ([]kv.Member, error) {
	if !c.succeeds {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	c.elected.Store(1)
	return c.cluster.Members(ctx)
}

func TestNewStreamWaitsForElection(t *testing.T) {
	observe := lockpb.New().Election.Methods().ByName("Observe")
	create := &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte("a")}}
	for method, request := range map[string]proto.Message{
		pb.Watch_Watch_FullMethodName:          &pb.WatchRequest{RequestUnion: create},
		pb.Lease_LeaseKeepAlive_FullMethodName: &pb.LeaseKeepAliveRequest{ID: 1},
		lockpb.FullMethod(observe):             lockpb.NewMessage(observe.Input()).With("name", []byte("e")).Interface(),
	} {
		t.Run(method, func(t *testing.T) {
			t.Parallel()
			if err := firstResponseDuringElection(t, method, request, true); err != nil {
				t.Errorf("after a successful election: %v", err)
			}
			wantStatus(t, firstResponseDuringElection(t, method, request, false), codes.Unavailable, "etcdserver: no leader")
		})
	}
}

// firstResponseDuringElection opens a stream that requires a leader, and returns its error.
func firstResponseDuringElection(t *testing.T, method string, request proto.Message, succeeds bool) error {
	m := model()
	put(t, m, "e/1", "candidate")
	c := &electingCluster{succeeds: succeeds}
	c.cluster = cluster{store: m, leader: func() kv.MemberID { return kv.MemberID(c.elected.Load()) }}
	_, conn := serveCluster(t, m, c, options{})

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	ctx = metadata.AppendToOutgoingContext(ctx, "hasleader", "true")
	stream, err := conn.NewStream(ctx, &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, method)
	if err != nil {
		t.Fatal(err)
	}
	_ = stream.SendMsg(request) // RecvMsg returns the reason of a failure
	if err := stream.CloseSend(); err != nil {
		t.Fatal(err)
	}
	return stream.RecvMsg(&emptypb.Empty{})
}
