package writepath

import (
	"context"
	"errors"
	"fmt"

	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/kv"
)

// replicaErrors maps errors of package replica to errors of package kv. If several entries match an
// error, the first one is used.
var replicaErrors = []struct {
	from error
	to   *kv.Error
}{
	{from: replica.ErrNoLeader, to: kv.ErrNoLeader},
	{from: replica.ErrNotLeader, to: kv.ErrNotLeader},
	{from: replica.ErrOverloaded, to: kv.ErrOverloaded},
	{from: replica.ErrTooLarge, to: kv.ErrRequestTooLarge},
	{from: replica.ErrClosed, to: kv.ErrClosed},
	{from: replica.ErrChangePending, to: kv.ErrUnhealthyCluster},
	{from: replica.ErrLearnerNotReady, to: kv.ErrLearnerNotReady},
	{from: replica.ErrTransferFailed, to: kv.ErrNotMoved},
	{from: replica.ErrInvalidChange, to: kv.ErrUnhealthyCluster},
	{from: replica.ErrLeaderChanged, to: kv.ErrLeaderChanged},
	{from: replica.ErrTimeout, to: kv.ErrTimeout},
	{from: replica.ErrStopped, to: kv.ErrUnavailable},
	{from: replica.ErrOutcomeUnknown, to: kv.ErrUnavailable},
}

func isOwnError(err error) bool {
	_, found := errors.AsType[*kv.Error](err)
	return found
}

// mapReadError is like MapError, but for reads.
func mapReadError(err error) error {
	// Return an error of package kv unchanged, even after a timeout. Unlike a write, a read has no
	// unknown outcome to report.
	if isOwnError(err) {
		return err
	}
	return MapError(err)
}

// MapError converts err, an error of package replica, to an error of package kv. [errors.Is] still
// finds context errors.
func MapError(err error) error {
	if err == nil {
		return nil
	}
	// Errors of package kv need no conversion. But always convert a timeout, even if it wraps a kv
	// error. The wrapped error only says why the context ended, and not whether the write was
	// applied.
	if isOwnError(err) && !errors.Is(err, replica.ErrTimeout) {
		return err
	}
	for _, e := range replicaErrors {
		if !errors.Is(err, e.from) {
			continue
		}
		switch {
		case errors.Is(err, context.Canceled):
			return &kv.Error{Code: kv.Canceled, Message: "canceled: " + e.to.Message, Err: errors.Join(e.to, context.Canceled)}
		case errors.Is(err, context.DeadlineExceeded):
			return fmt.Errorf("%w: %w", e.to, context.DeadlineExceeded)
		}
		return e.to
	}
	return err
}

// UnexpectedResult returns the error for the result of a command that has the wrong type.
func UnexpectedResult(result any) error {
	return kv.Errorf(kv.Internal, "command returned an unexpected result type %T", result)
}
