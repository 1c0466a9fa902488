package etcdapi

import (
	"context"
	"errors"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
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

// redirectWrite returns the status for a call that has failed with noLeader. While this member
// cannot write, because it is blocked ([kv.Status.Blocked]) or only its own disk is full, the
// status makes etcd's Go client retry at its next endpoint. It would otherwise stay at this member.
func (a *API) redirectWrite(ctx context.Context, method string, noLeader error) error {
	expectsError := len(metadata.ValueFromIncomingContext(ctx, rpctypes.MetadataRequireLeaderKey)) > 0
	cannotWrite := wire.IsBlocked(status.Convert(noLeader)) || a.cluster.Status().Blocked
	if cannotWrite && !expectsError && wire.NeedsRepeatStatus(ctx, method) {
		return wire.RepeatStatus()
	}
	return noLeader
}
