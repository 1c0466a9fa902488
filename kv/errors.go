package kv

import (
	"errors"
	"fmt"
)

// Code is the class of an error.
type Code uint8

// Error codes, see [CodeOf].
const (
	// Internal: a bug in Concord, or an unexpected error of the disk.
	Internal Code = iota
	// InvalidArgument: the request is invalid in every state of the store.
	InvalidArgument
	// NotFound: an object in the request does not exist.
	NotFound
	// Exists: the object to create exists already.
	Exists
	// FailedPrecondition: the request is impossible in the current state of the store or cluster.
	FailedPrecondition
	// OutOfRange: a revision is not available, or a TTL is too large.
	OutOfRange
	// ResourceExhausted: a limit is reached. A smaller request, a retry, or a request
	// to another member can succeed.
	ResourceExhausted
	// Unavailable: there is no leader, no majority or no connection. A retry can succeed.
	Unavailable
	// PermissionDenied: the authenticated caller lacks the permission.
	PermissionDenied
	// Unauthenticated: the caller is not authenticated.
	Unauthenticated
	// DataLoss: stored data is corrupt, or the data of members differs.
	DataLoss
	// Canceled: the caller canceled the request, or the member is closing.
	Canceled
	// Unsupported: the member, the cluster or its version does not have this function.
	Unsupported
)

var codeNames = [...]string{
	"internal", "invalid argument", "not found", "exists", "failed precondition",
	"out of range", "resource exhausted", "unavailable", "permission denied",
	"unauthenticated", "data loss", "canceled", "unsupported",
}

// String returns the name of the code, as in "not found".
func (c Code) String() string {
	if int(c) < len(codeNames) {
		return codeNames[c]
	}
	return fmt.Sprintf("Code(%d)", uint8(c))
}

// Error is an error with a code. Use [errors.Is] to compare an error with the variables
// of this package.
type Error struct {
	Code    Code
	Message string
	// Err is the wrapped error, or nil.
	Err error
}

func (e *Error) Error() string { return e.Message }

// Unwrap returns the wrapped error.
func (e *Error) Unwrap() error { return e.Err }

// Errorf returns an error with the given code. It formats and wraps like [fmt.Errorf].
func Errorf(code Code, format string, args ...any) *Error {
	err := fmt.Errorf(format, args...)
	return &Error{Code: code, Message: err.Error(), Err: errors.Unwrap(err)}
}

// CodeOf returns the code of err, or of the first [Error] that it wraps. The code of
// [context.Canceled] is Canceled, and the code of [context.DeadlineExceeded] is
// Unavailable. All other errors have the code Internal.
func CodeOf(err error) Code {
	var e *Error
	var compacted *CompactedError
	switch {
	case errors.As(err, &e):
		return e.Code
	case errors.As(err, &compacted):
		return OutOfRange
	case isTimeout(err):
		return Unavailable
	case isCanceled(err):
		return Canceled
	}
	return Internal
}

// Errors that say that the store could not complete a request. After an error that matches
// [ErrUnavailable], a write may still have been applied. After any other error, it was not applied.
var (
	// ErrUnavailable means that the outcome of a write is unknown: the change may or
	// may not have been made. All errors with this meaning match ErrUnavailable.
	ErrUnavailable = &Error{Code: Unavailable, Message: "the outcome is unknown: the change may or may not have happened"}
	// ErrLeaderChanged: the leader changed during the request; the outcome is unknown.
	ErrLeaderChanged = &Error{
		Code: Unavailable, Err: ErrUnavailable,
		Message: "the leader changed while the request was under way; it may or may not have happened",
	}
	// ErrTimeout: the request timed out; the outcome is unknown.
	ErrTimeout = &Error{Code: Unavailable, Message: "no answer in time; the change may or may not have happened", Err: ErrUnavailable}
	// ErrNoLeader: the cluster has no leader.
	ErrNoLeader = &Error{
		Code:    Unavailable,
		Message: "no leader: a majority of the members must be up and connected; nothing was done, try again",
	}
	// ErrClosed: this member was closed or has failed.
	ErrClosed = &Error{Code: Unavailable, Message: "this member is closed; nothing was done"}
	// ErrNotMoved: the leadership transfer timed out. The leader did not change.
	ErrNotMoved = &Error{Code: Unavailable, Message: "leadership did not move in time; the leader stays, try again"}
	// ErrOverloaded: a request queue is full.
	ErrOverloaded = &Error{Code: ResourceExhausted, Message: "too many requests are waiting; nothing was done, try again later"}
	// ErrNoSpace: the memory limit or the disk quota is reached, or the disk is full.
	ErrNoSpace = &Error{
		Code:    ResourceExhausted,
		Message: "no space left for writes; delete keys, compact or raise the limit; nothing was done",
	}
	// ErrNoMemory means that at least half of the voters have reached their memory limit. The
	// cluster rejects writes that add data until memory is free again. Reads, deletes, compactions
	// and the expiry of leases continue.
	ErrNoMemory = &Error{
		Code: ResourceExhausted, Err: ErrNoSpace,
		Message: "memory limit reached: writes that add data are rejected; delete keys or raise the memory limit",
	}
	// ErrCorrupt: the data of this member is corrupt.
	ErrCorrupt = &Error{Code: DataLoss, Message: "stored data is corrupt"}
	// ErrQuarantined: the data of this member differs from the data of a majority. The
	// member does not serve requests; the other members do.
	ErrQuarantined = &Error{
		Code:    Unavailable,
		Message: "this member is quarantined because its data differs from the other members; send the request to another member",
	}
	// ErrDataMismatch: the data of members differs.
	ErrDataMismatch = &Error{Code: DataLoss, Message: "the data of the members differs; writes are rejected"}
)

// Errors about the limits of a single caller, which is a user, a token or an address.
var (
	// ErrRateLimited: the caller exceeds its request rate. The request was not executed.
	ErrRateLimited = &Error{Code: ResourceExhausted, Message: "request rate limit of the caller exceeded; retry later and at a lower rate"}
	// ErrTooManyStreams: the caller has the maximum number of open streams.
	ErrTooManyStreams = &Error{Code: ResourceExhausted, Message: "too many open streams of this caller; close some of them"}
	// ErrTooManyWatches: the caller has the maximum number of watches.
	ErrTooManyWatches = &Error{Code: ResourceExhausted, Message: "too many watches of this caller; cancel some of them"}
	// ErrTooManyLogins: too many logins from the address of the caller have failed.
	// The password was not checked.
	ErrTooManyLogins = &Error{
		Code:    ResourceExhausted,
		Message: "too many failed logins from this address; the password was not checked, retry later",
	}
	// ErrSlowReader: the server closed a stream because the client did not read its
	// data. A new watch can start after the last received revision.
	ErrSlowReader = &Error{Code: Unavailable, Message: "stream closed: the client did not read its data; open a new stream"}
)

// Errors about requests.
var (
	ErrEmptyKey        = &Error{Code: InvalidArgument, Message: "key is empty; give at least one byte"}
	ErrKeyTooLarge     = &Error{Code: InvalidArgument, Message: "key is too large"}
	ErrRequestTooLarge = &Error{Code: InvalidArgument, Message: "request is too large"}
	ErrTooManyOps      = &Error{Code: InvalidArgument, Message: "too many operations in the transaction"}
	ErrDuplicateKey    = &Error{Code: InvalidArgument, Message: "the transaction changes a key twice"}
	ErrKeyNotFound     = &Error{Code: NotFound, Message: "key not found"}
	ErrValueProvided   = &Error{Code: InvalidArgument, Message: "IgnoreValue is set together with a value"}
	ErrLeaseProvided   = &Error{Code: InvalidArgument, Message: "IgnoreLease is set together with a lease"}
	ErrInvalidSort     = &Error{Code: InvalidArgument, Message: "invalid sort option"}
	ErrInvalidTTL      = &Error{Code: InvalidArgument, Message: "TTL is not positive"}
	ErrTTLTooLarge     = &Error{Code: OutOfRange, Message: "TTL is too large"}
	ErrCompacted       = &Error{Code: OutOfRange, Message: "the revision has been compacted"}
	ErrFutureRevision  = &Error{Code: OutOfRange, Message: "the revision is in the future"}
	ErrLeaseNotFound   = &Error{Code: NotFound, Message: "lease not found"}
	ErrLeaseExists     = &Error{Code: Exists, Message: "lease already exists"}
	ErrRequestTooOld   = &Error{
		Code: FailedPrecondition, Err: ErrUnavailable,
		Message: "the request ID is older than the retained results of this client; the outcome of the request is unknown",
	}
	ErrTooManyClients   = &Error{Code: ResourceExhausted, Message: "too many clients use request IDs; the request was not executed"}
	ErrTooManyUploads   = &Error{Code: ResourceExhausted, Message: "too many large values are being written; retry later"}
	ErrMemberNotFound   = &Error{Code: NotFound, Message: "member not found"}
	ErrMemberExists     = &Error{Code: Exists, Message: "member already exists"}
	ErrNotLeader        = &Error{Code: FailedPrecondition, Message: "this member is not the leader"}
	ErrNotLearner       = &Error{Code: FailedPrecondition, Message: "only a learner can be promoted"}
	ErrLearnerNotReady  = &Error{Code: FailedPrecondition, Message: "the learner has not caught up with the leader"}
	ErrUnhealthyCluster = &Error{Code: Unavailable, Message: "the membership change could cost the cluster its majority and was not made"}
	ErrUnsupported      = &Error{Code: Unsupported, Message: "not supported here"}
)

// CompactedError is the error of a read or watch at a compacted revision. It matches
// [ErrCompacted].
type CompactedError struct {
	// Compacted is the oldest readable revision.
	Compacted Revision
}

// Error returns a message that contains the oldest readable revision.
func (e *CompactedError) Error() string {
	return fmt.Sprintf("the revision has been compacted; the oldest readable revision is %d", e.Compacted)
}

// Is reports whether target is [ErrCompacted].
func (e *CompactedError) Is(target error) bool { return target == error(ErrCompacted) }

// stepError is an error with advice for the operator, see [NextStep].
type stepError struct {
	error
	next string
}

func (e *stepError) Unwrap() error { return e.error }

// WithNextStep adds advice for the operator to err. [NextStep] returns this
// advice. The message and the code of the error do not change.
func WithNextStep(err error, next string) error { return &stepError{err, next} }

// NextStep returns what an operator can do about err, or an empty string if nothing is known.
func NextStep(err error) string {
	if e, ok := errors.AsType[*stepError](err); ok {
		return e.next
	}
	return ""
}
