package client

import (
	"errors"
	"fmt"
	"io"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/kv"
)

// grpcTooLarge is the beginning of gRPC's error for a message above the limit of the
// receiver. The size and the limit follow in parentheses.
const grpcTooLarge = "grpc: received message larger than max"

// grpcEncoding is the beginning of gRPC's error for a request that it cannot encode.
const grpcEncoding = "grpc: error while marshaling"

const connectionLost = "connection lost: "

var errConnectionLost = errors.New("connection lost")

// tooLarge converts gRPC's error message for an oversized request, which starts with grpcTooLarge,
// to a clearer message for the user.
func tooLarge(message string) string {
	var size, limit int64
	if _, err := fmt.Sscanf(strings.TrimPrefix(message, grpcTooLarge), " (%d vs. %d)", &size, &limit); err != nil {
		return kv.ErrRequestTooLarge.Message
	}
	return fmt.Sprintf("request of %d bytes is too large; the server accepts messages of at most %d bytes", size, limit)
}

// fromStatus converts the error of a gRPC call to an error of package kv. Errors of the connection
// and of gRPC itself wrap [kv.ErrUnavailable].
func fromStatus(err error) error {
	st, ok := status.FromError(err)
	if !ok {
		if errors.Is(err, io.EOF) { // gRPC can lose the status of a call that it has repeated after a GOAWAY
			return unavailable(connectionLost+"the call ended without a response", kv.ErrUnavailable, errConnectionLost)
		}
		return err // a context error
	}
	if wire.IsStarting(st) {
		return unavailable(st.Message(), kv.ErrNoLeader, ErrStarting)
	}
	if err := wire.FromStatus(st); err != nil {
		return err
	}
	switch {
	case st.Code() == codes.DeadlineExceeded:
		return kv.ErrTimeout
	case strings.HasPrefix(st.Message(), grpcEncoding) && strings.Contains(st.Message(), "invalid UTF-8"):
		return kv.Errorf(kv.InvalidArgument, "a name or password in the request is not valid UTF-8")
	case st.Code() == codes.ResourceExhausted && strings.HasPrefix(st.Message(), grpcTooLarge):
		return &kv.Error{Code: kv.InvalidArgument, Message: tooLarge(st.Message()), Err: kv.ErrRequestTooLarge}
	}
	message := strings.TrimPrefix(st.Message(), "etcdserver: ")
	switch code := wire.CodeOfStatus(st.Code()); code {
	case kv.Internal, kv.Unavailable, kv.Canceled: // from gRPC, not from a member
		return unavailable(connectionLost+message, kv.ErrUnavailable, errConnectionLost, classify(err))
	default:
		return &kv.Error{Code: code, Message: message}
	}
}
