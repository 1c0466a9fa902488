package etcdapi

import (
	"context"
	"errors"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/kv"
)

// Errors that only this package returns.
var (
	errExtension  = status.Error(codes.InvalidArgument, "etcdserver: malformed Concord field")
	errNoSort     = status.Error(codes.Unimplemented, "RangeStream does not support custom sort orders")
	errNoFilters  = status.Error(codes.Unimplemented, "RangeStream does not support revision filters")
	errDuplicate  = errors.New("mvcc: duplicate watch ID provided on the WatchStream")
	errEmptyRange = errors.New("mvcc: watcher range is empty")
)

func toStatus(err error) error { return wire.ToStatus(err) }

// isNoLeader reports whether err is the status for [kv.ErrNoLeader].
func isNoLeader(err error) bool {
	return status.Code(err) == codes.Unavailable && errors.Is(wire.FromStatus(status.Convert(err)), kv.ErrNoLeader)
}

// redirectWrites wraps a gRPC method, so that etcd's Go client retries at another member while this
// one cannot write: it is blocked ([kv.Status.Blocked]), or only its own disk is full.
func (a *API) redirectWrites(service string, m *grpc.MethodDesc) {
	name, enter := "/"+service+"/"+m.MethodName, m.Handler
	m.Handler = func(srv any, ctx context.Context, decode func(any) error, by grpc.UnaryServerInterceptor) (any, error) {
		response, err := enter(srv, ctx, decode, by)
		if !isNoLeader(err) {
			return response, err
		}
		expectsError := len(metadata.ValueFromIncomingContext(ctx, rpctypes.MetadataRequireLeaderKey)) > 0
		cannotWrite := wire.IsBlocked(status.Convert(err)) || a.cluster.Status().Blocked
		if cannotWrite && !expectsError && wire.NeedsRepeatStatus(ctx, name) {
			// Return a status that makes etcd's Go client retry at its next endpoint. Otherwise the
			// client would keep using this member, which is running but cannot write.
			return nil, wire.RepeatStatus()
		}
		return response, err
	}
}
