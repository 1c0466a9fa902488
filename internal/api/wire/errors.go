package wire

import (
	"errors"
	"strings"

	"github.com/concord-kv/concord/kv"
)

// reasonOther is the reason of errors that have no row in errorTable.
const reasonOther = "OTHER"

// errorRow describes how one error is sent, and what a user can do about it.
type errorRow struct {
	err *kv.Error
	// reason is a fixed string that identifies the error for programs. It is sent in the details of
	// a gRPC status, and in JSON errors.
	reason string
	grpc   grpcStatus
	// sendMessage adds the error message to the details of every gRPC status for this error.
	// Clients that do not know this error need the message.
	sendMessage bool
	// http is the HTTP status of the error. If it is 0, the status is derived from the error's
	// code; see codeTable.
	http int
	// advice tells the user what to do about the error. httpAdvice replaces it for callers of the
	// HTTP API. Neither text mentions a command of the command line, because the server can be
	// embedded in another program.
	advice, httpAdvice string
}

// findRow returns the first row of errorTable for which match returns true, or nil.
func findRow(match func(*errorRow) bool) *errorRow {
	for i := range errorTable {
		if match(&errorTable[i]) {
			return &errorTable[i]
		}
	}
	return nil
}

func rowOf(err error) *errorRow {
	return findRow(func(r *errorRow) bool { return errors.Is(err, r.err) })
}

// recognize looks up an error from a server in errorTable. It returns nil if the error is unknown.
func recognize(reason string, code kv.Code, message string) *kv.Error {
	row := findRow(func(r *errorRow) bool { return r.reason == reason })
	// An error that a member has received from another member keeps only its code and its message,
	// and is sent with reasonOther.
	if row == nil {
		row = findRow(func(r *errorRow) bool {
			sameMessage := message == r.err.Message || strings.HasPrefix(message, r.err.Message+": ")
			return sameMessage && r.err.Code == code
		})
	}
	if row == nil {
		return nil
	}
	return row.err
}

// withCause returns an error with the given code and message. If cause is not nil, the error wraps
// it.
func withCause(code kv.Code, message string, cause *kv.Error) *kv.Error {
	err := &kv.Error{Code: code, Message: message}
	if cause != nil {
		err.Err = cause
	}
	return err
}

// knownCode returns the code of err, or [kv.Internal] if the store has returned a code that this
// version does not define.
func knownCode(err error) kv.Code {
	if code := kv.CodeOf(err); int(code) < len(codeTable) {
		return code
	}
	return kv.Internal
}

// Advice tells the user what to do about err, in words that suit every API. The second result is
// the sentinel error in errorTable that the advice belongs to. Without advice, the results are ""
// and nil.
func Advice(err error) (advice string, cause error) {
	row := findRow(func(r *errorRow) bool { return r.advice != "" && errors.Is(err, r.err) })
	if row == nil {
		return "", nil
	}
	return row.advice, row.err
}

// Classify returns the reason of err, and a summary that contains nothing from the request.
func Classify(err error) (reason, summary string) {
	row := rowOf(err)
	if row == nil {
		return reasonOther, "an error of the class '" + knownCode(err).String() + "'"
	}
	summary, _, _ = strings.Cut(row.err.Message, "; ")
	return row.reason, summary
}

// Reasons returns the reasons of all errors.
func Reasons() []string {
	all := make([]string, 0, len(errorTable)+1)
	for i := range errorTable {
		all = append(all, errorTable[i].reason)
	}
	return append(all, reasonOther)
}
