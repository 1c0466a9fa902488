package httpapi

import (
	"errors"
	"net/http"
	"strings"

	"github.com/concord-kv/concord/kv"
)

// Error is the body of an error response.
type Error struct {
	// Code is a [kv.Code] in snake_case.
	Code    string `json:"code"`
	Message string `json:"message"`
	// Next is advice on how to fix the error. It is empty if there is no advice, or if the field
	// Message already contains the advice.
	Next string `json:"next"`
}

// httpStatus contains the HTTP status of each code.
var httpStatus = map[kv.Code]int{
	kv.Internal:           http.StatusInternalServerError,
	kv.InvalidArgument:    http.StatusBadRequest,
	kv.NotFound:           http.StatusNotFound,
	kv.Exists:             http.StatusConflict,
	kv.FailedPrecondition: http.StatusConflict,
	kv.OutOfRange:         http.StatusBadRequest,
	kv.ResourceExhausted:  http.StatusTooManyRequests,
	kv.Unavailable:        http.StatusServiceUnavailable,
	kv.PermissionDenied:   http.StatusForbidden,
	kv.Unauthenticated:    http.StatusUnauthorized,
	kv.DataLoss:           http.StatusInternalServerError,
	kv.Canceled:           http.StatusServiceUnavailable,
	kv.Unsupported:        http.StatusNotImplemented,
}

// nextSteps provides Error.Next for errors that contain no advice. The first match is used.
var nextSteps = []struct {
	is   error
	next string
}{
	{kv.ErrMemberNotFound, "'concord cluster members' lists the members"},
	{kv.ErrMemberExists, "'concord cluster members' lists the addresses of all members"},
	{kv.ErrLearnerNotReady, "retry when 'concord cluster status' shows no lag for this member"},
	{kv.ErrNotLearner, "'concord cluster members' shows which members are learners"},
	{kv.ErrUnhealthyCluster, "'concord cluster status' shows the health of the members; if another change is in progress, retry later"},
	{kv.ErrNotMoved, "'concord cluster status' shows the health of the members"},
	{kv.ErrNoLeader, "'concord cluster status' shows the failed members"},
	{kv.ErrPermissionDenied, "use a user or an access token with this right or the role root"},
	{kv.ErrUserEmpty, "log in, or send an access token in the header Authorization"},
	{kv.ErrInvalidAuthToken, "log in again, or use another access token: this one is unknown, revoked or expired"},
	{kv.ErrTokenNotFound, "'concord token ls' lists the access tokens"},
	{kv.ErrTokenExists, "choose another name; 'concord token ls' lists the existing ones"},
	{kv.ErrRoleNotFound, "'concord role ls' lists the roles"},
	{kv.ErrKeyNotFound, "check the key; GET /v1/keys?prefix=P lists the keys that start with P"},
	{kv.ErrEmptyKey, "write the key after /v1/keys/, or in the parameter key"},
	{kv.ErrRequestTooLarge, "send less data in one request; the setting max-request-bytes of the members limits values and transactions"},
	{kv.ErrKeyTooLarge, "use a shorter key"},
	{kv.ErrTooManyOps, "split the transaction"},
	{kv.ErrCompacted, "read the current state, and continue from the revision in the response"},
	{kv.ErrFutureRevision, "use a revision from a response of this cluster"},
	{kv.ErrLeaseNotFound, "create a lease, or set the parameter ttl"},
}

// codeName returns the name of a code in JSON.
func codeName(c kv.Code) string { return strings.ReplaceAll(c.String(), " ", "_") }

// ErrorOf converts err to the body and the HTTP status of a response.
func ErrorOf(err error) (e Error, status int) {
	code := kv.CodeOf(err)
	status = httpStatus[code]
	switch {
	case errors.Is(err, ErrConditionFailed):
		status = http.StatusPreconditionFailed
	case errors.Is(err, kv.ErrRequestTooLarge):
		status = http.StatusRequestEntityTooLarge
	}
	e = Error{Code: codeName(code), Message: err.Error(), Next: kv.NextStep(err)}
	for _, n := range nextSteps {
		if e.Next == "" && errors.Is(err, n.is) {
			e.Next = n.next
		}
	}
	return e, status
}

// ErrConditionFailed is the error of a request whose header If-Match or If-None-Match does
// not match the current state. Its HTTP status is 412.
var ErrConditionFailed = &kv.Error{Code: kv.FailedPrecondition, Message: "the condition is false"}

// WriteError sends err as the response.
func WriteError(w http.ResponseWriter, err error) {
	e, status := ErrorOf(err)
	if status == http.StatusUnauthorized {
		w.Header().Set("WWW-Authenticate", "Bearer")
	}
	WriteJSON(w, status, e)
}
