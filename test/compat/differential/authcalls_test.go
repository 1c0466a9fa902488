package differential

import (
	"bytes"
	"context"
	"errors"
	"io"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// authCallOf is like callOf, but also supports requests to the service Auth.
func authCallOf(req proto.Message) call {
	switch q := req.(type) {
	case *pb.AuthEnableRequest:
		return authCall(q, pb.AuthClient.AuthEnable)
	case *pb.AuthDisableRequest:
		return authCall(q, pb.AuthClient.AuthDisable)
	case *pb.AuthStatusRequest:
		return authCall(q, pb.AuthClient.AuthStatus)
	case *pb.AuthUserAddRequest:
		return authCall(q, pb.AuthClient.UserAdd)
	case *pb.AuthUserGetRequest:
		return authCall(q, pb.AuthClient.UserGet)
	case *pb.AuthUserListRequest:
		return authCall(q, pb.AuthClient.UserList)
	case *pb.AuthUserDeleteRequest:
		return authCall(q, pb.AuthClient.UserDelete)
	case *pb.AuthUserChangePasswordRequest:
		return authCall(q, pb.AuthClient.UserChangePassword)
	case *pb.AuthUserGrantRoleRequest:
		return authCall(q, pb.AuthClient.UserGrantRole)
	case *pb.AuthUserRevokeRoleRequest:
		return authCall(q, pb.AuthClient.UserRevokeRole)
	case *pb.AuthRoleAddRequest:
		return authCall(q, pb.AuthClient.RoleAdd)
	case *pb.AuthRoleGetRequest:
		return authCall(q, pb.AuthClient.RoleGet)
	case *pb.AuthRoleListRequest:
		return authCall(q, pb.AuthClient.RoleList)
	case *pb.AuthRoleDeleteRequest:
		return authCall(q, pb.AuthClient.RoleDelete)
	case *pb.AuthRoleGrantPermissionRequest:
		return authCall(q, pb.AuthClient.RoleGrantPermission)
	case *pb.AuthRoleRevokePermissionRequest:
		return authCall(q, pb.AuthClient.RoleRevokePermission)
	}
	return callOf(req)
}

func authCall[Q, R proto.Message](req Q, do func(pb.AuthClient, context.Context, Q, ...grpc.CallOption) (R, error)) call {
	return func(ctx context.Context, c *grpc.ClientConn) response {
		resp, err := do(pb.NewAuthClient(c), ctx, req)
		return response{resp, err}
	}
}

// withKeys removes range ends that are not after their keys, except in requests that
// grant permissions. For a range without keys, etcd's permission check depends on the
// internal structure of its permission tree. Concord checks such a range as a single
// key.
func withKeys(m proto.Message) {
	type ranged interface {
		GetKey() []byte
		GetRangeEnd() []byte
	}
	if r, ok := m.(ranged); ok {
		end := r.GetRangeEnd()
		if len(end) > 0 && string(end) != "\x00" && bytes.Compare(r.GetKey(), end) >= 0 {
			m.ProtoReflect().Clear(m.ProtoReflect().Descriptor().Fields().ByName("range_end"))
		}
	}
	if _, ok := m.(*pb.AuthRoleGrantPermissionRequest); ok {
		return
	}
	eachMessage(m.ProtoReflect(), func(inner protoreflect.Message) { withKeys(inner.Interface()) })
}

// onlyError replaces the response of a call, so that only errors are compared.
func onlyError(do call) call {
	return func(ctx context.Context, c *grpc.ClientConn) response {
		return response{new(pb.DefragmentResponse), do(ctx, c).err}
	}
}

// maintain makes a random call to the service Cluster or Maintenance. All changes that
// it requests fail.
func (r *authRunner) maintain() {
	cluster, maintenance := pb.NewClusterClient, pb.NewMaintenanceClient
	all := []errorCase{
		methodCase("MemberList", nil, cluster, pb.ClusterClient.MemberList, &pb.MemberListRequest{Linearizable: r.chance(50)}),
		methodCase("MemberRemove", nil, cluster, pb.ClusterClient.MemberRemove, &pb.MemberRemoveRequest{ID: 5}),
		methodCase("MemberPromote", nil, cluster, pb.ClusterClient.MemberPromote, &pb.MemberPromoteRequest{ID: 5}),
		methodCase("MemberUpdate", nil, cluster, pb.ClusterClient.MemberUpdate, &pb.MemberUpdateRequest{ID: 5, PeerURLs: []string{"http://localhost:1"}}),
		methodCase("Status", nil, maintenance, pb.MaintenanceClient.Status, &pb.StatusRequest{}),
		methodCase("Alarm", nil, maintenance, pb.MaintenanceClient.Alarm, &pb.AlarmRequest{}),
		methodCase("Alarm", nil, maintenance, pb.MaintenanceClient.Alarm, &pb.AlarmRequest{Action: pb.AlarmRequest_DEACTIVATE, Alarm: pb.AlarmType_NOSPACE}),
		methodCase("Defragment", nil, maintenance, pb.MaintenanceClient.Defragment, &pb.DefragmentRequest{}),
		methodCase("Hash", nil, maintenance, pb.MaintenanceClient.Hash, &pb.HashRequest{}),
		methodCase("HashKV", nil, maintenance, pb.MaintenanceClient.HashKV, &pb.HashKVRequest{}),
		{"Snapshot", nil, snapshot},
	}
	if len(r.concord.Conns) == 1 { // with several members, the response depends on whether the member is the leader
		all = append(all, methodCase("MoveLeader", nil, maintenance, pb.MaintenanceClient.MoveLeader, &pb.MoveLeaderRequest{TargetID: 5}))
	}
	s := all[r.IntN(len(all))]
	r.call(r.randomCaller(), s.name, &pb.DefragmentRequest{}, onlyError(s.do))
}

// snapshot requests a snapshot and reads its first part.
func snapshot(ctx context.Context, c *grpc.ClientConn) response {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := pb.NewMaintenanceClient(c).Snapshot(ctx, &pb.SnapshotRequest{})
	if err == nil {
		_, err = stream.Recv()
	}
	return response{nil, err}
}

// watch creates two watches on one stream and compares the responses.
func (r *authRunner) watch() {
	var creates []*pb.WatchCreateRequest
	for range 2 {
		c := &pb.WatchCreateRequest{Key: r.key(), RangeEnd: r.end()}
		withKeys(c)
		if r.chance(20) {
			c.WatchId = 1 + r.Int64N(2)
		}
		creates = append(creates, c)
	}
	r.call(r.randomCaller(), "Watch", creates[0], func(ctx context.Context, c *grpc.ClientConn) response {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		// The header of a response contains the revision of the responding member. This
		// call updates the member, and needs no token.
		if _, err := pb.NewAuthClient(c).AuthStatus(metadata.NewOutgoingContext(ctx, nil), new(pb.AuthStatusRequest)); err != nil {
			return response{nil, err}
		}
		stream, err := pb.NewWatchClient(c).Watch(ctx)
		if err != nil {
			return response{nil, err}
		}
		said := new(pb.AuthUserListResponse) // a message type with a list of strings, which contains the formatted responses
		for _, create := range creates {
			err := stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}})
			if err != nil && !errors.Is(err, io.EOF) { // after EOF, Recv returns the reason
				return response{nil, err}
			}
			resp, err := stream.Recv()
			if err != nil {
				return response{nil, err}
			}
			normalize(resp)
			said.Users = append(said.Users, prototext.MarshalOptions{}.Format(resp))
		}
		return response{said, nil}
	})
}
