package lifecycle

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/concord-kv/concord/internal/member/membership"
	"github.com/concord-kv/concord/internal/member/peercall"
	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/kv"
)

// Cluster contains the requests with which a member leaves.
type Cluster interface {
	kv.Cluster
	kv.ClusterAdmin
	Depart(context.Context, replica.Departure) membership.Handover
	CountVoters() membership.VoterCount
}

// Leave removes this member from the cluster. After success, the caller must stop the member.
func (rm *Removal) Leave(ctx context.Context, cluster Cluster) error {
	rm.leaving.Store(true) // from now on, being removed is not a failure
	if err := rm.retire(ctx, cluster); err != nil {
		rm.leaving.Store(false)
		rm.host.Replica.SetDeparture(replica.Staying)
		return err
	}
	return nil
}

// Requested reports whether the member leaves its cluster on request, or has left it.
func (rm *Removal) Requested() bool { return rm.leaving.Load() }

// retire lets a learner replace this member as a voter, and then removes this member from the
// cluster. It retries, because an attempt can fail while other members leave.
func (rm *Removal) retire(ctx context.Context, cluster Cluster) error {
	_, hasDeadline := ctx.Deadline()
	if !hasDeadline {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, 6*peercall.Timeout(rm.host.ElectionTimeout))
		defer cancel()
	}
	// unknownOutcome is the error of a removal request that may have succeeded anyway. If the
	// retries fail too, return this error, because theirs would wrongly say that the member was not
	// removed.
	var unknownOutcome error
	var firstRefusal time.Time
	for {
		handover := cluster.Depart(ctx, replica.Leaving)
		err := kv.Retire(ctx, cluster, rm.host.ID)
		switch {
		case err == nil:
			return nil
		case errors.Is(err, kv.ErrMemberNotFound) || rm.isRemoved(): // the response to an earlier request may have been lost
			return rm.Await(ctx)
		case errors.Is(err, kv.ErrUnavailable):
			unknownOutcome = err
		}
		code := kv.CodeOf(err)
		isTemporary := code == kv.Unavailable || code == kv.Internal || handover.TimedOut
		if !isTemporary && othersSeemToWork(cluster.CountVoters()) {
			firstRefusal = cmp.Or(firstRefusal, time.Now())
			isTemporary = hasDeadline || time.Since(firstRefusal) < refusalTimeouts*peercall.Unit(rm.host.ElectionTimeout)
		}
		if !isTemporary || rm.host.Replica.Status().Leaderless {
			return cmp.Or(unknownOutcome, err)
		}
		select {
		case <-time.After(rm.host.Heartbeat):
			continue
		case <-ctx.Done():
		case <-rm.host.Done:
		}
		if rm.confirmation.Load() != nil {
			return nil
		}
		return cmp.Or(unknownOutcome, err)
	}
}

// refusalTimeouts is how long [Removal.Leave] retries if the cluster refuses the removal and the
// caller has set no deadline. The unit is election timeouts.
//
// Retries help because a healthy voter can briefly look failed while other members leave. The time
// is short, so that the operator soon sees a permanent error.
const refusalTimeouts = 3

// othersSeemToWork reports whether this member is connected to a majority of the other voters.
func othersSeemToWork(c membership.VoterCount) bool {
	others := c.All
	if c.HasVote {
		others--
	}
	return c.Connected > others/2
}
