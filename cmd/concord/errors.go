package main

import (
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"syscall"

	"github.com/concord-kv/concord/kv"
)

// The exit codes. exitCodesHelp describes them.
const (
	exitOK          = 0
	exitError       = 1
	exitUsage       = 2
	exitNotFound    = 3
	exitConflict    = 4
	exitUnavailable = 5
	exitDenied      = 6
)

const exitCodesHelp = `Exit codes:
  0  success
  1  other error
  2  invalid flag, argument or setting
  3  not found
  4  conflict: a condition is not met, or the item exists already
  5  unavailable: no member responds, or the cluster has no leader
  6  permission denied, or not logged in
`

// exitCodes maps error codes to exit codes. The exit code for all other errors is
// exitError.
var exitCodes = map[kv.Code]int{
	kv.NotFound: exitNotFound, kv.Exists: exitConflict, kv.FailedPrecondition: exitConflict,
	kv.Unavailable: exitUnavailable, kv.ResourceExhausted: exitUnavailable,
	kv.PermissionDenied: exitDenied, kv.Unauthenticated: exitDenied, kv.InvalidArgument: exitUsage,
}

func exitCode(err error) int {
	var silent *exitCodeError
	var usage *usageError
	switch {
	case errors.As(err, &silent):
		return silent.code
	case errors.As(err, &usage):
		return exitUsage
	case errors.Is(err, errConflict):
		return exitConflict
	}
	if code := exitCodes[kv.CodeOf(err)]; code != 0 {
		return code
	}
	switch { // errors of the operating system
	case errors.Is(err, fs.ErrExist), errors.Is(err, syscall.EADDRINUSE):
		return exitConflict
	case errors.Is(err, fs.ErrPermission):
		return exitDenied
	}
	return exitError
}

// errConflict means that the condition of a write, such as --if-rev, is not met.
var errConflict = errors.New("the condition is not met; nothing was written")

// usageError is an error about a flag, an argument or a setting. Without a hint, the
// program refers to --help.
type usageError struct {
	err  error
	hint string
}

func (e *usageError) Error() string { return e.err.Error() }
func (e *usageError) Unwrap() error { return e.err }

func usagef(format string, args ...any) error {
	return &usageError{err: fmt.Errorf(format, args...)}
}

// exitCodeError sets the exit code without an error message: the command has printed its result.
type exitCodeError struct{ code int }

func (e *exitCodeError) Error() string { return fmt.Sprintf("exit code %d", e.code) }

// hintedError is an error with a next step for the user.
type hintedError struct {
	err  error
	hint string
}

func (e *hintedError) Error() string { return e.err.Error() }
func (e *hintedError) Unwrap() error { return e.err }

// errorText returns the message of err as one line. Some messages contain advice for the user after
// a semicolon. From these messages, errorText removes the text of the wrapped error at the end,
// such as ": key not found".
func errorText(err error) string {
	text := err.Error()
	for _, h := range hints {
		rest, ok := strings.CutSuffix(text, ": "+h.is.Error())
		if ok && errors.Is(err, h.is) && strings.Contains(rest, "; ") {
			text = rest
		}
	}
	return strings.Join(strings.Fields(text), " ")
}
