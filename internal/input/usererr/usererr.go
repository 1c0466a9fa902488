// Package usererr marks the errors that a user can correct, and attaches the next step to them. It
// does not report them: the command line turns them into output and an exit code, and package
// embedded into the errors of a library.
package usererr

import (
	"errors"
	"fmt"
)

// usageError is an error about a flag, an argument or a setting. The hint can be empty.
type usageError struct {
	err  error
	hint string
}

func (e *usageError) Error() string { return e.err.Error() }
func (e *usageError) Unwrap() error { return e.err }

// Usage marks err as an error about a flag, an argument or a setting. hint is the next step for the
// user.
func Usage(err error, hint string) error { return &usageError{err, hint} }

// IsUsage reports whether err is an error of [Usage] or [Usagef].
func IsUsage(err error) bool {
	var usage *usageError
	return errors.As(err, &usage)
}

// UsageHint returns the hint that was passed to [Usage] for err, or "".
func UsageHint(err error) string {
	if usage, ok := errors.AsType[*usageError](err); ok {
		return usage.hint
	}
	return ""
}

// Usagef is like [Usage] with a formatted message. The code that reports the error adds a general
// hint, such as a reference to --help.
func Usagef(format string, args ...any) error {
	return &usageError{err: fmt.Errorf(format, args...)}
}

// WithHint adds the next step for the user to err.
func WithHint(err error, hint string) error { return &hintedError{err, hint} }

// hintedError is an error with a next step for the user.
type hintedError struct {
	err  error
	hint string
}

func (e *hintedError) Error() string { return e.err.Error() }
func (e *hintedError) Unwrap() error { return e.err }

// Hint returns the hint that was passed to [WithHint] for err.
func Hint(err error) (hint string, ok bool) {
	if hinted, ok := errors.AsType[*hintedError](err); ok {
		return hinted.hint, true
	}
	return "", false
}
