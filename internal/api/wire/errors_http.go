package wire

import (
	"cmp"
	"errors"
	"strings"

	"github.com/concord-kv/concord/internal/keys/localfault"
	"github.com/concord-kv/concord/kv"
)

// Error is the body of an error response of the HTTP API.
type Error struct {
	Code    string `json:"code" doc:"The class of the error."`
	Message string `json:"message"`
	Next    string `json:"next" doc:"The next step; may be empty."`
	Reason  string `json:"reason" doc:"Identifies the error for programs, and never changes. OTHER means that the error has no reason of its own. Later versions can add reasons."`
	Outcome string `json:"outcome" doc:"none: this request has changed nothing. unknown: all or a part of the change may have happened, or may still happen." schema:"enum: [none, unknown]"`
}

// The values of [Error.Outcome].
const (
	OutcomeNone    = "none"
	OutcomeUnknown = "unknown"
)

// WithOutcome returns err with an explicit [Error.Outcome], which tells the client whether the
// failed request has changed anything. Use it for a request that only reads, or for a request that
// has failed after it made a change. WithOutcome returns nil if err is nil.
func WithOutcome(err error, outcome string) error {
	if err == nil {
		return nil
	}
	return &outcomeError{err, outcome}
}

type outcomeError struct {
	error
	outcome string
}

func (e *outcomeError) Unwrap() error { return e.error }

func outcomeOf(err error) string {
	if set, ok := errors.AsType[*outcomeError](err); ok {
		return set.outcome
	}
	_, classified := errors.AsType[*kv.Error](err) // false for the error of a context
	switch code := knownCode(err); {
	case errors.Is(err, kv.ErrUnavailable), code == kv.Internal, code == kv.Canceled, code == kv.Unavailable && !classified:
		return OutcomeUnknown
	}
	return OutcomeNone
}

// CodeName returns the name of a code in JSON.
func CodeName(c kv.Code) string { return strings.ReplaceAll(c.String(), " ", "_") }

// ErrorOf converts err to the body and the status of an HTTP response.
func ErrorOf(err error) (e Error, status int) {
	// The outcome and the advice can describe earlier steps of the request.
	outcome, next := outcomeOf(err), kv.NextStep(err)
	if elsewhere := localfault.ForClient(err); elsewhere != nil {
		err = elsewhere
	}
	code := knownCode(err)
	e = Error{Code: CodeName(code), Reason: reasonOther, Message: err.Error(), Next: next, Outcome: outcome}
	status = codeTable[code].http
	if row := rowOf(err); row != nil {
		e.Reason, status = row.reason, cmp.Or(row.http, status)
		e.Next = cmp.Or(e.Next, row.httpAdvice, row.advice)
	}
	return e, status
}

// Err converts the body of an error response back to a Go error. For that error, [kv.NextStep]
// returns the advice in e.Next.
func (e *Error) Err() error {
	code := kv.Internal
	for c := range kv.Code(len(codeTable)) {
		if CodeName(c) == e.Code {
			code = c
		}
	}
	return kv.WithNextStep(withCause(code, e.Message, recognize(e.Reason, code, e.Message)), e.Next)
}
