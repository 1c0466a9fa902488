package etcdapi

import (
	"context"
	"errors"
	"fmt"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/concord-kv/concord/kv"
)

// TestErrors checks that each error of package kv has etcd's status.
func TestErrors(t *testing.T) {
	for _, c := range []struct {
		err  error
		want error
	}{
		{kv.ErrUnavailable, rpctypes.ErrGRPCTimeoutDueToConnectionLost},
		{kv.ErrLeaderChanged, rpctypes.ErrGRPCLeaderChanged},
		{kv.ErrTimeout, rpctypes.ErrGRPCTimeout},
		{kv.ErrNoLeader, rpctypes.ErrGRPCNoLeader},
		{kv.ErrClosed, rpctypes.ErrGRPCStopped},
		{kv.ErrOverloaded, rpctypes.ErrGRPCRequestTooManyRequests},
		{kv.ErrNoSpace, rpctypes.ErrGRPCNoSpace},
		{kv.ErrNoMemory, rpctypes.ErrGRPCNoSpace},
		{kv.ErrRateLimited, rpctypes.ErrGRPCRequestTooManyRequests},
		{kv.ErrTooManyStreams, rpctypes.ErrGRPCRequestTooManyRequests},
		{kv.ErrTooManyWatches, rpctypes.ErrGRPCRequestTooManyRequests},
		{kv.ErrTooManyLogins, rpctypes.ErrGRPCRequestTooManyRequests},
		{kv.ErrCorrupt, rpctypes.ErrGRPCCorrupt},
		{kv.ErrDataMismatch, rpctypes.ErrGRPCCorrupt},
		{kv.ErrEmptyKey, rpctypes.ErrGRPCEmptyKey},
		{kv.ErrKeyTooLarge, rpctypes.ErrGRPCRequestTooLarge},
		{kv.ErrRequestTooLarge, rpctypes.ErrGRPCRequestTooLarge},
		{kv.ErrTooManyOps, rpctypes.ErrGRPCTooManyOps},
		{kv.ErrDuplicateKey, rpctypes.ErrGRPCDuplicateKey},
		{kv.ErrKeyNotFound, rpctypes.ErrGRPCKeyNotFound},
		{kv.ErrValueProvided, rpctypes.ErrGRPCValueProvided},
		{kv.ErrLeaseProvided, rpctypes.ErrGRPCLeaseProvided},
		{kv.ErrInvalidSort, rpctypes.ErrGRPCInvalidSortOption},
		{kv.ErrTTLTooLarge, rpctypes.ErrGRPCLeaseTTLTooLarge},
		{kv.ErrCompacted, rpctypes.ErrGRPCCompacted},
		{&kv.CompactedError{Compacted: 7}, rpctypes.ErrGRPCCompacted},
		{kv.ErrFutureRevision, rpctypes.ErrGRPCFutureRev},
		{kv.ErrLeaseNotFound, rpctypes.ErrGRPCLeaseNotFound},
		{kv.ErrLeaseExists, rpctypes.ErrGRPCLeaseExist},
		{kv.ErrTooManyClients, rpctypes.ErrGRPCRequestTooManyRequests},
		{kv.ErrTooManyUploads, rpctypes.ErrGRPCRequestTooManyRequests},
		{kv.ErrMemberNotFound, rpctypes.ErrGRPCMemberNotFound},
		{kv.ErrMemberExists, rpctypes.ErrGRPCMemberExist},
		{kv.ErrNotLeader, rpctypes.ErrGRPCNotLeader},
		{kv.ErrNotLearner, rpctypes.ErrGRPCMemberNotLearner},
		{kv.ErrLearnerNotReady, rpctypes.ErrGRPCLearnerNotReady},
		{kv.ErrUnhealthyCluster, rpctypes.ErrGRPCUnhealthy},
		{kv.ErrUnsupported, rpctypes.ErrGRPCNotCapable},
		// Errors that etcd does not have:
		{kv.ErrRequestTooOld, status.Error(codes.FailedPrecondition, "etcdserver: "+kv.ErrRequestTooOld.Message)},
		{kv.ErrInvalidTTL, status.Error(codes.InvalidArgument, "etcdserver: TTL is not positive")},
		{kv.Errorf(kv.InvalidArgument, "limit"), status.Error(codes.InvalidArgument, "etcdserver: limit")},
		{errors.New("disk on fire"), status.Error(codes.Unknown, "disk on fire")},
		// gRPC converts errors of a context itself.
		{context.Canceled, status.Error(codes.Canceled, "context canceled")},
		{context.DeadlineExceeded, status.Error(codes.DeadlineExceeded, "context deadline exceeded")},
	} {
		for _, err := range []error{c.err, fmt.Errorf("while testing: %w", c.err)} {
			got, want := status.Convert(toStatus(err)), status.Convert(c.want)
			if _, ok := status.FromError(toStatus(err)); !ok {
				got = status.FromContextError(toStatus(err)) // as gRPC does
			}
			switch {
			case got.Code() != want.Code():
				t.Errorf("%v: code %v, want %v", err, got.Code(), want.Code())
			case got.Message() != want.Message() && err == c.err:
				t.Errorf("%v: message %q, want %q", err, got.Message(), want.Message())
			}
		}
	}
}

func TestErrorDetails(t *testing.T) {
	detail := func(err error) *errdetails.ErrorInfo {
		for _, d := range status.Convert(toStatus(err)).Details() {
			return d.(*errdetails.ErrorInfo)
		}
		return nil
	}
	if d := detail(kv.ErrEmptyKey); d != nil {
		t.Errorf("the error of an empty key has the details %v, want none", d)
	}
	if d := detail(&kv.CompactedError{Compacted: 7}); d.GetMetadata()["compacted"] != "7" {
		t.Errorf("compacted: %v", d)
	}
	err := kv.Errorf(kv.InvalidArgument, "key of 9 bytes: %w", kv.ErrKeyTooLarge)
	if d := detail(err); d.GetReason() != "KEY_TOO_LARGE" || d.GetMetadata()["message"] != err.Error() {
		t.Errorf("key too large: %v", d)
	}
}

// FuzzExtensions decodes the Concord fields of a write.
func FuzzExtensions(f *testing.F) {
	f.Add([]byte{})
	f.Add([]byte("\xc0\x3e\x01\xc8\x3e\xdc\x0b"))
	f.Add([]byte("\x92\x3f\x100123456789abcdef\x98\x3f\x09"))
	f.Add([]byte{0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff})
	f.Fuzz(func(t *testing.T, b []byte) {
		r := new(pb.PutRequest)
		r.ProtoReflect().SetUnknown(b)
		x, id, err := writeFields(r)
		if err != nil {
			return
		}
		if ttl := ttlOf(x); ttl < 0 {
			t.Fatalf("the TTL of %v is %v", x, ttl)
		}
		if id.Client != [16]byte{} && len(x.Client) != len(id.Client) {
			t.Fatalf("the request ID of %v is %v", x, id)
		}
	})
}
