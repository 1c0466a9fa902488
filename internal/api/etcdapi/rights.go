package etcdapi

import (
	"context"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/concord-kv/concord/internal/api/extension"
	"github.com/concord-kv/concord/internal/api/grpcwrap"
	"github.com/concord-kv/concord/kv"
)

// right is the permission that a gRPC method requires while authentication is enabled.
type right uint8

const (
	// public marks a gRPC method that anyone may call, because its response contains no protected
	// data.
	public right = iota + 1
	// checkedByStore means that the store checks the permissions, because they depend on the keys
	// or users in the request.
	checkedByStore
	// A [kv.Right] r is stored as firstRight + r.
	firstRight
)

const (
	anyUser       = firstRight + right(kv.AnyUser)
	manageCluster = firstRight + right(kv.ManageCluster)
	takeBackup    = firstRight + right(kv.TakeBackup)
)

// rights maps every gRPC method to the right that its caller needs. A server does not
// start if one of its methods is missing here. The rights are those of etcd 3.7:
// server/etcdserver/api/v3rpc and server/etcdserver/v3_server.go.
var rights = map[string]right{
	"/etcdserverpb.KV/Range":       checkedByStore,
	"/etcdserverpb.KV/RangeStream": checkedByStore,
	"/etcdserverpb.KV/Put":         checkedByStore,
	"/etcdserverpb.KV/DeleteRange": checkedByStore,
	"/etcdserverpb.KV/Txn":         checkedByStore,
	"/etcdserverpb.KV/Compact":     manageCluster,

	"/etcdserverpb.Watch/Watch": checkedByStore,

	// For the lease methods, the store additionally checks that the user may access the keys
	// attached to the lease.
	"/etcdserverpb.Lease/LeaseGrant":      anyUser,
	"/etcdserverpb.Lease/LeaseRevoke":     anyUser,
	"/etcdserverpb.Lease/LeaseKeepAlive":  checkedByStore,
	"/etcdserverpb.Lease/LeaseTimeToLive": anyUser,
	"/etcdserverpb.Lease/LeaseLeases":     checkedByStore,

	"/etcdserverpb.Cluster/MemberAdd":     manageCluster,
	"/etcdserverpb.Cluster/MemberRemove":  manageCluster,
	"/etcdserverpb.Cluster/MemberUpdate":  manageCluster,
	"/etcdserverpb.Cluster/MemberPromote": manageCluster,
	"/etcdserverpb.Cluster/MemberList":    anyUser,

	"/etcdserverpb.Maintenance/Alarm":      anyUser, // changes need manageCluster; see requestRights
	"/etcdserverpb.Maintenance/Status":     anyUser,
	"/etcdserverpb.Maintenance/Defragment": manageCluster,
	"/etcdserverpb.Maintenance/Hash":       takeBackup,
	"/etcdserverpb.Maintenance/HashKV":     takeBackup,
	"/etcdserverpb.Maintenance/Snapshot":   takeBackup,
	"/etcdserverpb.Maintenance/MoveLeader": manageCluster,
	"/etcdserverpb.Maintenance/Downgrade":  manageCluster,

	"/etcdserverpb.Auth/AuthStatus":           checkedByStore,
	"/etcdserverpb.Auth/Authenticate":         public,
	"/etcdserverpb.Auth/AuthEnable":           checkedByStore,
	"/etcdserverpb.Auth/AuthDisable":          checkedByStore,
	"/etcdserverpb.Auth/UserAdd":              checkedByStore,
	"/etcdserverpb.Auth/UserGet":              checkedByStore,
	"/etcdserverpb.Auth/UserList":             checkedByStore,
	"/etcdserverpb.Auth/UserDelete":           checkedByStore,
	"/etcdserverpb.Auth/UserChangePassword":   checkedByStore,
	"/etcdserverpb.Auth/UserGrantRole":        checkedByStore,
	"/etcdserverpb.Auth/UserRevokeRole":       checkedByStore,
	"/etcdserverpb.Auth/RoleAdd":              checkedByStore,
	"/etcdserverpb.Auth/RoleGet":              checkedByStore,
	"/etcdserverpb.Auth/RoleList":             checkedByStore,
	"/etcdserverpb.Auth/RoleDelete":           checkedByStore,
	"/etcdserverpb.Auth/RoleGrantPermission":  checkedByStore,
	"/etcdserverpb.Auth/RoleRevokePermission": checkedByStore,

	"/v3lockpb.Lock/Lock":             checkedByStore,
	"/v3lockpb.Lock/Unlock":           checkedByStore,
	"/v3electionpb.Election/Campaign": checkedByStore,
	"/v3electionpb.Election/Proclaim": checkedByStore,
	"/v3electionpb.Election/Leader":   checkedByStore,
	"/v3electionpb.Election/Observe":  checkedByStore,
	"/v3electionpb.Election/Resign":   checkedByStore,

	"/grpc.health.v1.Health/Check": public,
	"/grpc.health.v1.Health/List":  public,
	"/grpc.health.v1.Health/Watch": public,

	"/grpc.reflection.v1.ServerReflection/ServerReflectionInfo":      public,
	"/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo": public,
}

// RightOf returns the right that every call of a gRPC method needs, or else [kv.AnyUser].
func RightOf(method string) kv.Right { return kv.Right(max(rights[method], anyUser) - firstRight) }

var requestRights = map[string]func(request any) right{
	"/etcdserverpb.Maintenance/Alarm": func(request any) right {
		if r, ok := request.(*pb.AlarmRequest); ok && r.Action == pb.AlarmRequest_GET {
			return anyUser
		}
		return manageCluster
	},
}

// errMethodWithoutRight rejects the calls of a gRPC method that has no entry in the map named
// rights.
var errMethodWithoutRight = status.Error(codes.PermissionDenied, "etcdserver: permission denied")

// MethodsWithoutRight returns the gRPC methods in services for which this package does not define
// the permission that a caller needs (see the map named rights). The result is in alphabetical
// order.
func MethodsWithoutRight(services map[string]grpc.ServiceInfo) (methods []string) {
	for service, info := range services {
		if service == extension.KVStream {
			continue // each request is a call of the service KV
		}
		for _, m := range info.Methods {
			if name := "/" + service + "/" + m.Name; rights[name] == 0 {
				methods = append(methods, name)
			}
		}
	}
	slices.Sort(methods)
	return methods
}

// CheckRights wraps s, so that each registered gRPC method first checks the caller's rights. Public
// methods get no check. Neither do methods whose permissions the store checks itself.
func (a *API) CheckRights(s grpc.ServiceRegistrar) grpc.ServiceRegistrar {
	return grpcwrap.Wrap(s, a.checkUnary, a.checkStream)
}

func (a *API) checkUnary(service string, m *grpc.MethodDesc) {
	name := "/" + service + "/" + m.MethodName
	need, more, enter := rights[name], requestRights[name], m.Handler
	if need == public || need == checkedByStore {
		return
	}
	m.Handler = func(srv any, ctx context.Context, decode func(any) error, by grpc.UnaryServerInterceptor) (any, error) {
		ctx, err := a.authorize(ctx, need)
		if err != nil {
			return nil, err
		}
		if more == nil {
			return enter(srv, ctx, decode, by)
		}
		return enter(srv, ctx, func(request any) error {
			if err := decode(request); err != nil {
				return err
			}
			_, err := a.authorize(ctx, more(request))
			return err
		}, by)
	}
}

func (a *API) checkStream(service string, s *grpc.StreamDesc) {
	need, enter := rights["/"+service+"/"+s.StreamName], s.Handler
	if need == public || need == checkedByStore {
		return
	}
	s.Handler = func(srv any, stream grpc.ServerStream) error {
		ctx, err := a.authorize(stream.Context(), need)
		if err != nil {
			return err
		}
		return enter(srv, &authorizedStream{ServerStream: stream, ctx: ctx, recheck: func() error {
			_, err := a.authorize(stream.Context(), need) // like a new call, which also renews the token
			return err
		}})
	}
}

// authorizedStream is a stream whose caller was authorized at the start. The stream repeats the
// permission check while it sends, because the caller can lose the permission during a long
// snapshot transfer.
type authorizedStream struct {
	grpc.ServerStream
	ctx     context.Context
	recheck func() error
	sent    int // messages sent, by one goroutine
}

// recheckEvery is the number of messages after which a gRPC stream checks the caller's permission
// again. This is one check per 8 MiB of an etcd snapshot, or per 64 MiB of a backup. Checks are
// this rare because each needs a linearizable read.
const recheckEvery = 256

// SendMsg sends m. Once per recheckEvery messages, it first checks the caller's permission again,
// and fails if the check fails.
func (s *authorizedStream) SendMsg(m any) error {
	s.sent++
	if s.sent%recheckEvery == 0 {
		if err := s.recheck(); err != nil {
			return err
		}
	}
	return s.ServerStream.SendMsg(m)
}

// Context returns the context with the caller.
func (s *authorizedStream) Context() context.Context { return s.ctx }
