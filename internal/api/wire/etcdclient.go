package wire

import (
	"context"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
)

// RepeatStatus returns the status after which etcd's Go client repeats a write, with its next endpoint. The client compares
// the message, which it takes as proof that the write was not executed.
func RepeatStatus() error { return status.Error(codes.Unavailable, "there is no connection available") }

// NeedsRepeatStatus reports whether the call is from etcd's Go client, and would not be repeated after another status. The
// client repeats reads and requests for the status anyway, so they keep the message that names the cause.
func NeedsRepeatStatus(ctx context.Context, method string) bool {
	reads := method == pb.KV_Range_FullMethodName || strings.HasSuffix(method, "/Status") || strings.HasSuffix(method, "List")
	return !reads && len(metadata.ValueFromIncomingContext(ctx, rpctypes.MetadataClientAPIVersionKey)) > 0
}
