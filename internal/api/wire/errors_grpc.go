package wire

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/concord-kv/concord/internal/keys/localfault"
	"github.com/concord-kv/concord/kv"
)

const (
	errorDomain = "concord"
	etcdPrefix  = "etcdserver: "
	// reasonStarting is the reason in the gRPC error details if the server's member is still
	// starting. The server has not executed the request.
	reasonStarting = "STARTING"
)

// grpcStatus says how a Concord error is represented in gRPC. The zero value means that the error's
// own code and message are used.
type grpcStatus struct {
	status error
	// messages contains etcd's messages that mean this error. etcd's own clients also distinguish
	// errors by their message.
	messages []string
}

// The function etcd maps a Concord error to etcd's gRPC statuses. The server sends the status in
// the first argument. The client also recognizes the alternatives, which etcd uses for the same
// error.
func etcd(sent error, alternatives ...error) grpcStatus {
	s := grpcStatus{status: sent}
	for _, err := range append(alternatives, sent) {
		s.messages = append(s.messages, status.Convert(err).Message())
	}
	return s
}

// The function like lets an error reuse the gRPC status of another error. Clients tell the two
// errors apart by the reason in the status details.
func like(sent error) grpcStatus { return grpcStatus{status: sent} }

// ownStatus returns a gRPC status with the code and the message of err. The message gets the same
// prefix as etcd's messages.
func ownStatus(err *kv.Error) error {
	return status.Error(codeTable[err.Code].grpc, etcdPrefix+err.Message)
}

// ToStatus converts err to the gRPC status that etcd would return. The details of the status
// contain whatever else the Go client needs to restore the error.
func ToStatus(err error) error {
	if err == nil || errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) {
		return err // gRPC converts errors of a context itself
	}
	if _, ok := status.FromError(err); ok {
		return err
	}
	if elsewhere := localfault.ForClient(err); elsewhere != nil {
		return BlockedStatus(elsewhere.Message)
	}
	reason := reasonOther
	if row := rowOf(err); row != nil && row.grpc.status != nil {
		return row.toStatus(err)
	} else if row != nil {
		reason = row.reason
	}
	if !errors.As(err, new(*kv.Error)) {
		return status.Error(codes.Unknown, err.Error())
	}
	return withDetail(status.New(codeTable[knownCode(err)].grpc, etcdPrefix+err.Error()), reason, map[string]string{"message": err.Error()})
}

func (r *errorRow) toStatus(err error) error {
	var metadata map[string]string
	if compacted, ok := errors.AsType[*kv.CompactedError](err); ok {
		metadata = map[string]string{"compacted": strconv.FormatInt(int64(compacted.Compacted), 10)}
	} else if message := err.Error(); message != r.err.Message || r.sendMessage {
		metadata = map[string]string{"message": message}
	}
	if metadata == nil && r.grpc.messages != nil {
		return r.grpc.status
	}
	return withDetail(status.Convert(r.grpc.status), r.reason, metadata)
}

// StartingStatus returns the gRPC error with which a server rejects calls while its member is still
// starting. The Go client retries a call that fails with this error.
func StartingStatus(message string) error {
	return withDetail(status.New(codes.Unavailable, message), reasonStarting, map[string]string{"message": message})
}

// BlockedStatus returns the gRPC status of a member that cannot serve a call, because it lacks
// memory or cannot write its log. Concord's client converts the status to [kv.ErrNoLeader]. The
// message must not be etcd's "no leader", or etcd's client would give up its watches and leases.
func BlockedStatus(message string) error {
	return withDetail(status.New(codes.Unavailable, message), rowOf(kv.ErrNoLeader).reason, map[string]string{"message": message})
}

// IsBlocked reports whether st is a result of [BlockedStatus].
func IsBlocked(st *status.Status) bool {
	return detailOf(st).GetReason() == rowOf(kv.ErrNoLeader).reason && EtcdError(st.Message()) == nil
}

// IsStarting reports whether st is a result of [StartingStatus].
func IsStarting(st *status.Status) bool { return detailOf(st).GetReason() == reasonStarting }

func withDetail(st *status.Status, reason string, metadata map[string]string) error {
	detailed, err := st.WithDetails(&errdetails.ErrorInfo{Domain: errorDomain, Reason: reason, Metadata: metadata})
	if err != nil { // the metadata is not valid UTF-8
		return st.Err()
	}
	return detailed.Err()
}

// EtcdError converts an error message of etcd to the corresponding Concord error. It returns nil
// for an unknown message.
func EtcdError(message string) *kv.Error {
	if row := findRow(func(r *errorRow) bool { return slices.Contains(r.grpc.messages, message) }); row != nil {
		return row.err
	}
	return nil
}

// FromStatus converts the gRPC status from a Concord or etcd server back to an error. It returns
// nil if the status has neither Concord's error details nor one of etcd's known messages.
func FromStatus(st *status.Status) error {
	info := detailOf(st)
	message := info.GetMetadata()["message"]
	known := EtcdError(st.Message())
	switch row := findRow(func(r *errorRow) bool { return r.reason == info.GetReason() }); {
	case row != nil && row.grpc.status != nil:
		known = row.err
	case info.GetReason() == reasonStarting:
		known = kv.ErrNoLeader
	case known == nil && info == nil:
		return nil
	case known == nil:
		return fromOwnStatus(st, info.Reason)
	}
	if rev, ok := info.GetMetadata()["compacted"]; ok && known == kv.ErrCompacted {
		if rev, err := strconv.ParseInt(rev, 10, 64); err == nil {
			return &kv.CompactedError{Compacted: kv.Revision(rev)}
		}
	}
	if message == "" {
		return known
	}
	return withCause(known.Code, message, known)
}

// fromOwnStatus converts a gRPC status to a Concord error. It is for errors that the server has
// sent with their original code and message, without translating them to an etcd error.
func fromOwnStatus(st *status.Status, reason string) error {
	code, message := CodeOfStatus(st.Code()), strings.TrimPrefix(st.Message(), etcdPrefix)
	known := recognize(reason, code, message)
	if known != nil && codeTable[known.Code].grpc == st.Code() {
		code = known.Code // two codes share FailedPrecondition
	}
	return withCause(code, message, known)
}

// CodeOfStatus converts a gRPC code. Codes without a counterpart become [kv.Internal].
func CodeOfStatus(code codes.Code) kv.Code {
	if code == codes.AlreadyExists {
		return kv.Exists
	}
	for c := range kv.Code(len(codeTable)) {
		if codeTable[c].grpc == code && c != kv.Exists {
			return c
		}
	}
	return kv.Internal
}

func detailOf(st *status.Status) *errdetails.ErrorInfo {
	for _, d := range st.Details() {
		if info, ok := d.(*errdetails.ErrorInfo); ok && info.Domain == errorDomain {
			return info
		}
	}
	return nil
}
