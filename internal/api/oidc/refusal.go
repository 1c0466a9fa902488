package oidc

import (
	"fmt"

	"github.com/concord-kv/concord/kv"
)

// refusedError is a [kv.ErrLoginRefused] with its reason.
type refusedError struct {
	reason      string // for the client
	cause, next string // for 'concord doctor' and the log
}

const clockAdvice = "compare the clocks of the issuer and the members"

// refuse returns an error whose reason 'concord doctor' shows too. The reason must not identify a
// person or contain a credential.
func refuse(format string, args ...any) error { return refuseWithAdvice("", format, args...) }

func refuseWithAdvice(next, format string, args ...any) error {
	reason := fmt.Sprintf(format, args...)
	return &refusedError{reason: reason, cause: fmt.Sprintf("%.250s", reason), next: next}
}

func (e *refusedError) Error() string { return kv.ErrLoginRefused.Error() + ": " + e.reason }

func (e *refusedError) Unwrap() error { return kv.ErrLoginRefused }

// PublicCause returns the texts for a finding. next can be empty.
func (e *refusedError) PublicCause() (cause, next string) { return e.cause, e.next }
