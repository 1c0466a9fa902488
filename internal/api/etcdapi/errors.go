package etcdapi

import (
	"errors"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/concord-kv/concord/internal/api/wire"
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
