// Package clierr reports the error of a command: its message, a hint with the next step, and the
// exit code.
package clierr

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"strings"
	"syscall"

	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/sys/posix"
	"github.com/concord-kv/concord/kv"
)

// The exit codes. ExitCodesHelp describes them.
const (
	ExitOK          = 0
	ExitError       = 1
	ExitUsage       = 2
	ExitNotFound    = 3
	ExitConflict    = 4
	ExitUnavailable = 5
	ExitDenied      = 6
	ExitInterrupted = 130
)

// ExitCodesHelp is the text of the help topic exit-codes.
const ExitCodesHelp = `Exit codes:
  0  success
  1  other error
  2  invalid flag, argument or setting
  3  not found
  4  conflict: a condition is not met, or the item exists already
  5  unavailable: no member responds, or the cluster has no leader
  6  permission denied, or not logged in

A command that Ctrl-C has cut short dies from SIGINT, which shells report as 130.
`

// exitCodes maps error codes to exit codes. The exit code for all other errors is
// ExitError.
var exitCodes = map[kv.Code]int{
	kv.NotFound: ExitNotFound, kv.Exists: ExitConflict, kv.FailedPrecondition: ExitConflict,
	kv.Unavailable: ExitUnavailable, kv.ResourceExhausted: ExitUnavailable,
	kv.PermissionDenied: ExitDenied, kv.Unauthenticated: ExitDenied, kv.InvalidArgument: ExitUsage,
}

// Report prints err with its hint, and returns the exit code of the program. err can be nil.
func Report(stderr io.Writer, err error) int {
	if err == nil {
		return ExitOK
	}
	if _, ok := errors.AsType[*exitCodeError](err); !ok {
		fmt.Fprintf(stderr, "concord: %s\n", errorText(err))
		if hint := HintFor(err); hint != "" {
			fmt.Fprintf(stderr, "  %s\n", hint)
		}
	}
	return ExitCode(err)
}

// ExitCode returns the exit code for an error.
func ExitCode(err error) int {
	var silent *exitCodeError
	switch {
	case errors.As(err, &silent):
		return silent.code
	case usererr.IsUsage(err):
		return ExitUsage
	case errors.Is(err, ErrConflict):
		return ExitConflict
	}
	if code := exitCodes[kv.CodeOf(err)]; code != 0 {
		return code
	}
	switch { // errors of the operating system
	case errors.Is(err, fs.ErrExist), posix.IsError(err, syscall.EADDRINUSE):
		return ExitConflict
	case errors.Is(err, fs.ErrPermission):
		return ExitDenied
	}
	return ExitError
}

// ErrConflict means that the condition of a write, such as --if-rev, is not met.
var ErrConflict = errors.New("the condition is not met; nothing was written")

// exitCodeError sets the exit code without an error message: the command has printed its result.
type exitCodeError struct{ code int }

func (e *exitCodeError) Error() string { return fmt.Sprintf("exit code %d", e.code) }

// Exit returns an error that sets the exit code and prints no message.
func Exit(code int) error { return &exitCodeError{code} }

// interruptedWriteError has the exit code of its cause.
type interruptedWriteError struct{ cause error }

func (e *interruptedWriteError) Error() string {
	text := e.cause.Error()
	if errors.Is(e.cause, kv.ErrUnavailable) { // that message blames the members
		text = interrupted
	}
	return text + "; the change may have happened"
}

func (e *interruptedWriteError) Unwrap() error { return e.cause }

const interrupted = "interrupted by a signal"

// InterruptedWrite returns the error for a write whose response a signal has prevented.
func InterruptedWrite(cause error) error {
	return usererr.WithHint(&interruptedWriteError{cause}, "Check the result before you repeat the command.")
}

// errorText returns the message of err as one line.
func errorText(err error) string {
	text := err.Error()
	// trim removes the cause from the end of an error message that contains advice: "PROBLEM;
	// ADVICE: key not found" becomes "PROBLEM; ADVICE".
	trim := func(cause error) {
		rest, ok := strings.CutSuffix(text, ": "+cause.Error())
		if ok && errors.Is(err, cause) && strings.Contains(rest, "; ") {
			text = rest
		}
	}
	if _, cause := wire.Advice(err); cause != nil {
		trim(cause)
	}
	if h := findHint(err); h.is != nil && h.is != fs.ErrPermission && h.code == 0 { // the hint replaces the cause
		trim(h.is)
	}
	if errors.Is(err, context.Canceled) { // only a signal cancels the context of a command
		text = strings.ReplaceAll(text, context.Canceled.Error(), interrupted)
	}
	return strings.Join(strings.Fields(text), " ")
}
