package clients

import (
	"cmp"
	"context"
	"errors"
	"io"
	"slices"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/diagnosis"
	"github.com/concord-kv/concord/internal/diagnosis/kinds"
	"github.com/concord-kv/concord/internal/layout/trust"
	"github.com/concord-kv/concord/kv"
)

// FromStatus converts a gRPC status to an error of package kv. It returns other errors unchanged.
func FromStatus(err error) error {
	s, isStatus := status.FromError(err)
	if !isStatus {
		return err
	}
	if known := wire.FromStatus(s); known != nil {
		return known
	}
	switch {
	case s.Code() == codes.DeadlineExceeded:
		return context.DeadlineExceeded
	case s.Code() == codes.ResourceExhausted && strings.Contains(s.Message(), "larger than max"): // gRPC has no type for it
		return kv.ErrRequestTooLarge
	}
	return &kv.Error{Code: wire.CodeOfStatus(s.Code()), Message: s.Message()}
}

// normalReasons lists the errors that answer the question of a healthy program.
var normalReasons = strings.Fields(`CONDITION_FAILED LOCK_HELD UNDO_CONFLICT AUTH_NOT_ENABLED
	HISTORY_DISABLED HISTORY_GAP LEARNER_NOT_READY`)

// IsNormal reports whether a healthy program can get err again and again. All other errors count
// for 'concord doctor'. operation is a gRPC method, an HTTP route, or empty.
func IsNormal(operation string, err error) bool {
	switch code := kv.CodeOf(err); {
	case code == kv.Canceled, errors.Is(err, context.DeadlineExceeded), errors.Is(err, io.EOF): // the end of a wait or stream
		return true
	case errors.Is(err, kv.ErrClosed): // a member that stops sends its clients to the others
		return true
	case errors.Is(err, kv.ErrLeaseNotFound): // normal unless the program relies on the lease
		verb, _, _ := strings.Cut(operation, " ")
		return slices.Contains([]string{"GET", "DELETE", "LeaseRevoke", "LeaseTimeToLive"}, verb)
	case errors.Is(err, kv.ErrUserNotFound): // except in the management of users, the caller itself is unknown
		return strings.HasPrefix(operation, "User") || strings.Contains(operation, "/")
	case errors.Is(err, kv.ErrLeaseExists): // a repeated grant gets it only once
		return false
	case code == kv.NotFound, code == kv.Exists:
		return !errors.As(err, new(publicError))
	case operation == "GET /v1/auth/expired-tokens" && code == kv.PermissionDenied: // a list of tokens works without it
		return true
	case operation == "GET /v1/auth/self" && errors.Is(err, kv.ErrUserEmpty): // the console asks whether it needs a login
		return true
	case operation == "Compact" && errors.Is(err, kv.ErrCompacted): // another program was faster
		return true
	case operation == "Leader" && code == kv.Internal: // etcd's code for an election without a candidate
		return true
	}
	reason, _ := wire.Classify(err)
	return slices.Contains(normalReasons, reason)
}

// IsFaultOfMember reports whether err says nothing about the request or its caller.
func IsFaultOfMember(err error) bool {
	code := kv.CodeOf(err)
	isServerError := code == kv.Unavailable || code == kv.Internal || code == kv.DataLoss
	return isServerError && !errors.Is(err, kv.ErrSlowReader)
}

type refusalText struct {
	err                  error
	cause, next, command string
}

const sampleKeys, showCallers = "concord doctor --keys", "concord top --callers"

// refusalTexts explains the errors that no healthy program gets. The last matching entry applies.
var refusalTexts = []refusalText{
	{err: kv.ErrInvalidAuthToken, cause: "the token is unknown or revoked", next: "give the program a new token"},
	{err: kv.ErrUserEmpty, cause: "they have no credentials",
		next: "give the program a token; if it has one, let no proxy drop the header Authorization"},
	{err: kv.ErrAuthFailed, cause: "the user name or the password is wrong",
		next: "check that the user exists, and correct the password of the program"},
	{err: kv.ErrLoginRefused, cause: "no issuer or rule accepts its JWT", next: "test the JWT", command: "concord can - read KEY < JWT-FILE"},
	{err: trust.ErrOffboarded, cause: "the identity in the JWT was offboarded",
		next: "stop the program; the audit shows the offboarding", command: "concord audit --admin"},
	{err: kv.ErrPermissionDenied, cause: "a permission is missing",
		next: "grant the permission, or correct the program; a sample shows the keys", command: sampleKeys},
	{err: kv.ErrTokenSuspended, cause: "the token is suspended", next: "stop the program, or resume the token",
		command: "concord token resume NAME"},
	{err: kv.ErrSchemaViolation, cause: "the values violate a schema", next: "correct them; a sample shows the keys", command: sampleKeys},
	{err: kv.ErrNoSpace, cause: "a member has no memory or disk space", next: "see which one", command: "concord cluster status"},
	{err: kv.ErrQuotaExceeded, cause: "a quota is reached", next: "raise it, or delete keys; the list shows the prefix",
		command: "concord quota ls"},
	{err: kv.ErrRequestTooLarge, cause: "they are too large", next: "split the values, or raise max-request-bytes"},
}

// DelayedLogin describes a login whose client has stopped waiting.
var DelayedLogin = diagnosis.Refusal{
	Reason: "DELAYED_LOGIN", What: "logins", Kind: kinds.ClientErrors,
	Cause: "they time out while they are delayed after wrong passwords, or behind other logins from this address",
	Next:  "check that the user exists, correct the password of the program, and give it a longer timeout",
}

// adviceByReason has advice for an operator where [wire.Advice] has none.
var adviceByReason = map[string]string{
	"COMPACTED":       "restart the program, or let it read the current state and continue from that revision",
	"FUTURE_REVISION": "restart the program; its revision is from another cluster, or from before a restore",
	"OTHER_CLUSTER":   "check the endpoints of the program; after a restore, restart it",
	"LEASE_NOT_FOUND": "if its lease has ended, let the program create a new one, and renew it in time or use a longer TTL; " +
		"otherwise it sends a wrong ID, such as a rounded JSON number",
	"LEASE_EXISTS": "let the program omit the ID of its lease, or choose a random one",
	"LOCK_LOST":    "let the program renew its lease in time, or use a longer TTL",
	"SLOW_READER":  "check whether this program still reads its responses",

	"AUTH_OLD_REVISION": "users or roles have changed since its login: if the program does not log in again, restart it",
	"USER_NOT_FOUND":    "add a user with the name of this caller, or give the program a token",
}

// publicError has a more exact cause than its reason. The cause is short, and
// everyone who may run 'concord doctor' may read it.
type publicError interface {
	error
	PublicCause() (cause, next string)
}

// explain describes any error without its own message, which can reveal the names of keys.
func explain(operation string, err error) *diagnosis.Refusal {
	r := explainReason(err)
	if public, ok := errors.AsType[publicError](err); ok {
		cause, next := public.PublicCause()
		r.Cause = cause
		if next != "" {
			r.Next, r.Command = next, ""
		}
	}
	if operation != "" {
		r.Cause += " (" + operation + ")"
	}
	return r
}

func explainReason(err error) *diagnosis.Refusal {
	reason, summary := wire.Classify(err)
	advice, _ := wire.Advice(err)
	r := &diagnosis.Refusal{Reason: reason, Kind: kinds.Refusals}
	for _, t := range slices.Backward(refusalTexts) {
		if errors.Is(err, t.err) {
			r.Cause, r.Next, r.Command = t.cause, t.next, t.command
			return r
		}
	}
	if kv.CodeOf(err) == kv.ResourceExhausted {
		r.Cause = "a limit is reached (" + reason + "): " + summary
		r.Next = strings.TrimPrefix(advice+"; see its load and its limits", "; ")
		r.Command = showCallers
		return r
	}
	r.Kind = kinds.ClientErrors
	// A healthy client gets these after each change of a user, and in a repeated import.
	if errors.Is(err, kv.ErrAuthOldRevision) || errors.Is(err, kv.ErrLeaseExists) {
		r.Kind = kinds.StrayRequests
	}
	r.Cause = summary
	r.Next = cmp.Or(adviceByReason[reason], advice, "correct the program; the error that it receives has the details")
	if IsFaultOfMember(err) {
		r.Kind = kinds.FailedRequests
		r.Next = "the error that the program receives has the details, and the events show what has happened to the members"
		r.Command = "concord doctor --events"
	}
	return r
}
