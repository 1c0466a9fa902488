package replica

import (
	"errors"
	"fmt"
)

// These errors mean that the call had no effect.
var (
	// ErrOverloaded means that Options.MaxPending or Options.MaxPendingBytes is reached.
	ErrOverloaded = errors.New("replica: too many pending proposals")
	// ErrTooLarge means that the command exceeds Options.MaxCommandBytes.
	ErrTooLarge = errors.New("replica: command too large")
	// ErrTransferFailed means that no other member became leader in time.
	ErrTransferFailed = errors.New("replica: leadership transfer timed out")
	// ErrClosed means that a method was called on a replica that had already stopped.
	ErrClosed = errors.New("replica: closed")
)

// These errors wrap ErrOutcomeUnknown: the command may have been executed, or may still
// be executed.
var (
	// ErrTimeout means that the context ended during the call. The returned error also
	// wraps the error of the context.
	ErrTimeout = fmt.Errorf("replica: no result in time: %w", ErrOutcomeUnknown)
	// ErrStopped means that the replica stopped during the call.
	ErrStopped = fmt.Errorf("replica: stopped during the call: %w", ErrOutcomeUnknown)
)
