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

// RepeatStatus returns the status after which etcd's Go client repeats a write at its next
// endpoint. The client treats exactly this message as proof that the write was not executed.
func RepeatStatus() error { return status.Error(codes.Unavailable, "there is no connection available") }

// NeedsRepeatStatus reports whether the caller is etcd's Go client and needs the error
// [RepeatStatus] to retry this call.
func NeedsRepeatStatus(ctx context.Context, method string) bool {
	// Reads do not need RepeatStatus, because etcd's client retries them anyway.
	reads := method == pb.KV_Range_FullMethodName || strings.HasSuffix(method, "/Status") || strings.HasSuffix(method, "List")
	return !reads && len(metadata.ValueFromIncomingContext(ctx, rpctypes.MetadataClientAPIVersionKey)) > 0
}
