package server_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/server"
)

// renewalCounter is a member whose method KeepAlive counts its calls.
type renewalCounter struct {
	*concord.Node
	calls atomic.Int64
}

func (s *renewalCounter) KeepAlive(ctx context.Context, id kv.LeaseID) (kv.LeaseResult, error) {
	s.calls.Add(1)
	return s.Node.KeepAlive(ctx, id)
}

// The server renews waiting leases with one command. Each lease must still get its own result.
func TestManyRenewalsOnOneStream(t *testing.T) {
	t.Parallel()
	const leases, protected = 300, 1000
	ctx, node := t.Context(), openWithRoot(t)
	for id := kv.LeaseID(2); id <= leases; id += 2 { // leases with an odd ID do not exist
		must(node.Grant(ctx, kv.Grant{ID: id, TTL: time.Duration(100+id) * time.Second}))(t)
	}
	must(node.Grant(ctx, kv.Grant{ID: protected, TTL: time.Hour}))(t)
	must(node.Put(ctx, "protected", "", kv.WithLease(protected)))(t)
	must(node.AddUser(ctx, kv.NewUser{Name: "guest", Hash: cheapHashes["secret"]}))(t)

	wrapper := &renewalCounter{Node: node}
	for _, store := range []kv.Store{node, wrapper} {
		addrs, _ := start(t, store, node, server.Config{})
		conn := dial(t, addrs[0].String(), insecure.NewCredentials())
		login := must(pb.NewAuthClient(conn).Authenticate(ctx, &pb.AuthenticateRequest{Name: "guest", Password: "secret"}))(t)
		stream := must(pb.NewLeaseClient(conn).LeaseKeepAlive(metadata.AppendToOutgoingContext(ctx, "token", login.Token)))(t)
		for id := int64(1); id <= leases; id++ {
			_ = stream.Send(&pb.LeaseKeepAliveRequest{ID: id}) // Recv returns the error
		}
		for id := int64(1); id <= leases; id++ {
			r, err := stream.Recv()
			if want := (100 + id) * (1 - id%2); err != nil || r.ID != id || r.TTL != want {
				t.Fatalf("%T: response %v, error %v; want lease %d with TTL %d", store, r, err, id, want)
			}
		}
		for _, id := range []int64{2, 4, 6, protected, 8} {
			_ = stream.Send(&pb.LeaseKeepAliveRequest{ID: id})
		}
		var err error
		for err == nil {
			var r *pb.LeaseKeepAliveResponse
			r, err = stream.Recv()
			if r.GetID() == protected {
				t.Fatalf("%T: response %v for a lease whose key the user may not write", store, r)
			}
		}
		if status.Code(err) != codes.PermissionDenied {
			t.Errorf("%T: the stream ended with %v, want PermissionDenied", store, err)
		}
	}
	if got := wrapper.calls.Load(); got <= leases {
		t.Errorf("the wrapper has received %d renewals, want more than %d", got, leases)
	}
}

func TestKeepAliveManyWithOneLease(t *testing.T) {
	t.Parallel()
	node := openWithRoot(t)
	lease := must(node.Grant(t.Context(), kv.Grant{TTL: time.Hour}))(t)
	for id, want := range map[kv.LeaseID]time.Duration{lease.ID: time.Hour, 7: 0} {
		got, err := node.Capabilities().KeepAliveMany(t.Context(), []kv.LeaseID{id})
		if err != nil || len(got) != 1 || got[0].ID != id || got[0].TTL != want {
			t.Errorf("lease %d: results %+v, error %v; want one result with the TTL %v", id, got, err, want)
		}
	}
}
