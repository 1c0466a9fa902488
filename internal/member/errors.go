package member

import (
	"context"
	"errors"
	"fmt"

	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/kv"
)

// replicaErrors maps errors of package replica to errors of package kv. If several entries match an error, the
// first one is used.
var replicaErrors = []struct {
	from error
	to   *kv.Error
}{
	{replica.ErrNoLeader, kv.ErrNoLeader},
	{replica.ErrNotLeader, kv.ErrNotLeader},
	{replica.ErrOverloaded, kv.ErrOverloaded},
	{replica.ErrTooLarge, kv.ErrRequestTooLarge},
	{replica.ErrClosed, kv.ErrClosed},
	{replica.ErrChangePending, kv.ErrUnhealthyCluster},
	{replica.ErrLearnerNotReady, kv.ErrLearnerNotReady},
	{replica.ErrTransferFailed, kv.ErrNotMoved},
	{replica.ErrInvalidChange, kv.ErrUnhealthyCluster},
	{replica.ErrLeaderChanged, kv.ErrLeaderChanged},
	{replica.ErrTimeout, kv.ErrTimeout},
	{replica.ErrStopped, kv.ErrUnavailable},
	{replica.ErrOutcomeUnknown, kv.ErrUnavailable},
}

func isOwnError(err error) bool {
	_, found := errors.AsType[*kv.Error](err)
	return found
}

// mapReadError is like mapError, but keeps the cause of an ended context, because a read has no effect.
func mapReadError(err error) error {
	if isOwnError(err) {
		return err
	}
	return mapError(err)
}

// mapError converts err, an error of package replica, to an error of package kv. [errors.Is] still finds
// context errors.
func mapError(err error) error {
	if err == nil {
		return nil
	}
	// The cause of an ended context can be an error of package kv, but says nothing about the outcome of a write.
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
