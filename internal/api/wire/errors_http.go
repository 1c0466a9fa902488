package wire

import (
	"cmp"
	"strings"

	"github.com/concord-kv/concord/kv"
)

// Error is the body of an error response of the HTTP API.
type Error struct {
	Code    string `json:"code" doc:"The class of the error."`
	Message string `json:"message"`
	Next    string `json:"next" doc:"The next step; may be empty."`
	Reason  string `json:"reason" doc:"Identifies the error for programs, and never changes. OTHER means that the error has no reason of its own. Later versions can add reasons."`
}

// CodeName returns the name of a code in JSON.
func CodeName(c kv.Code) string { return strings.ReplaceAll(c.String(), " ", "_") }

// ErrorOf converts err to the body and the status of an HTTP response.
func ErrorOf(err error) (e Error, status int) {
	code := knownCode(err)
	e, status = Error{Code: CodeName(code), Reason: reasonOther, Message: err.Error(), Next: kv.NextStep(err)}, codeTable[code].http
	if row := rowOf(err); row != nil {
		e.Reason, status = row.reason, cmp.Or(row.http, status)
		e.Next = cmp.Or(e.Next, row.httpAdvice, row.advice)
	}
	return e, status
}

// Err converts the body of a response back to an error. [kv.NextStep] returns its next step.
func (e *Error) Err() error {
	code := kv.Internal
	for c := range kv.Code(len(codeTable)) {
		if CodeName(c) == e.Code {
			code = c
		}
	}
	return kv.WithNextStep(withCause(code, e.Message, recognize(e.Reason, code, e.Message)), e.Next)
}
