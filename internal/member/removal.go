package member

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/concord-kv/concord/internal/cluster/transport"
	"github.com/concord-kv/concord/internal/member/peercall"
	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/internal/sys/backoff"
	"github.com/concord-kv/concord/kv"
)

// ErrRemoved is the error of a member that has left the cluster or was removed from it.
var ErrRemoved = kv.Errorf(kv.FailedPrecondition, "this member was permanently removed from the cluster")

// errIncompleteRemoval means that the removal of this member is not confirmed yet. The member must
// keep running, because the others may still need its vote.
var errIncompleteRemoval = &kv.Error{
	Code: kv.Unavailable, Err: kv.ErrUnavailable,
	Message: "the outcome is unknown: no remaining member has confirmed that a majority has stored the removal; " +
		"keep this member running until it ends by itself, because the others may still need its vote",
}

// endWhenRemoved waits until this member has been removed from the cluster, and then returns the
// error that stops the member. It returns nil if ctx ends first.
func (n *Node) endWhenRemoved(ctx context.Context) error {
	away := absence{node: n}
	for {
		changed := n.replica.Changed()
		away.observe(time.Now(), away.inContact())
		if n.isRemoved() {
			return away.end(ctx)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		case <-time.After(n.cfg.ElectionTimeout):
		}
	}
}

// isRemoved reports whether the removal of this member is committed. The member may never receive
// that log entry. It then detects the removal when other members reject its connections.
func (n *Node) isRemoved() bool {
	return n.machine.Removed(n.id) || n.closing.removal.Load() != nil || len(n.rejections()) > 0
}

// awaitRemoval waits until another member confirms that this member's removal is complete. Until
// then, this member must not stop permanently. Other voters could still restart with the old
// configuration, and need its vote for a majority.
func (n *Node) awaitRemoval(ctx context.Context) error {
	var pause time.Duration
	for !n.confirmRemoval(ctx) {
		pause = backoff.Next(pause, n.cfg.Heartbeat, n.cfg.ElectionTimeout)
		select {
		case <-time.After(pause):
			continue
		case <-ctx.Done():
		case <-n.done:
		}
		if n.closing.removal.Load() == nil { // another caller may have received the confirmation
			return errIncompleteRemoval
		}
	}
	return nil
}

// confirmRemoval reports whether another member has confirmed the removal of this one. It asks all
// other members unless it already has a confirmation, and stores the confirmation in
// closing.removal.
func (n *Node) confirmRemoval(ctx context.Context) bool {
	if n.closing.removal.Load() != nil {
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, peercall.Timeout(n.cfg.ElectionTimeout))
	defer cancel()
	var group sync.WaitGroup
	for _, addr := range n.otherAddrs() {
		group.Go(func() {
			if r := n.askRemoval(ctx, addr); r.Cause != machine.NotRemoved {
				n.closing.removal.CompareAndSwap(nil, &r)
				cancel()
			}
		})
	}
	group.Wait()
	return n.closing.removal.Load() != nil
}

// askRemoval asks the member at addr whether this member was removed from the cluster. The result
// has the cause [machine.NotRemoved] unless that member confirms the removal.
func (n *Node) askRemoval(ctx context.Context, addr string) (r removalResponse) {
	err := n.callPeer(ctx, addr, removalRequest{Member: n.id}, &r)
	if err == nil {
		return r
	}
	// A peer with an older version of Concord does not support removalRequest. If such a peer has
	// rejected this member's connections, take that as confirmation that this member was removed.
	hasRejected := slices.ContainsFunc(n.rejections(), func(e *transport.RejectedError) bool { return e.Addr == addr })
	if kv.CodeOf(err) == kv.Unsupported && hasRejected {
		return removalResponse{Cause: machine.RemovedForUnknownCause, DeadAfter: n.machine.Settings().DeadAfter}
	}
	return removalResponse{}
}

// serveRemoval tells the requester whether a member was removed from the cluster, and why.
func (n *Node) serveRemoval(ctx context.Context, r removalRequest) (removalResponse, error) {
	cause := n.machine.RemovalOf(r.Member)
	commit := n.replica.Status().Commit // includes the removal; the applied index of the replica may not include it yet
	ctx, cancel := context.WithTimeout(ctx, peercall.Unit(n.cfg.ElectionTimeout))
	defer cancel()
	// Answer "not removed" until a majority of the remaining voters has saved on disk that the
	// removal is committed.
	if cause == machine.NotRemoved || n.replica.WaitComplete(ctx, commit) != nil {
		return removalResponse{}, nil
	}
	return removalResponse{Cause: cause, DeadAfter: n.machine.Settings().DeadAfter}, nil
}

func (n *Node) removedError() error {
	next := "start it with --rejoin: it renames its data directory and joins with a new member ID"
	if n.cfg.Cluster.Name != "" {
		next = "if it is started again, it renames its data directory and joins with a new member ID"
	}
	return kv.Errorf(kv.FailedPrecondition, "%w; %s", ErrRemoved, next)
}

// Leave implements [kv.ClusterAdmin]. After the member has left the cluster, [Node.Err] returns
// nil. The caller must still call Close.
func (n *Node) Leave(ctx context.Context) error {
	if err := n.Authorize(ctx, kv.ManageCluster); err != nil {
		return err
	}
	n.closing.left.Store(true) // from now on, being removed is not a failure
	if err := n.retire(ctx); err != nil {
		n.closing.left.Store(false)
		n.replica.SetDeparture(replica.Staying)
		return err
	}
	n.log.Info("left the cluster", "id", n.id, "cluster", n.machine.Cluster())
	n.stopLoops()
	<-n.done
	if err := n.updateMemberFile(func(f *memberfile.File) { f.Left = true }); err != nil {
		return fmt.Errorf("the member has left the cluster, but this could not be saved in its data directory: %w", err)
	}
	return nil
}

// retire lets a learner replace this member as a voter, and then removes this member from the
// cluster. It retries, because an attempt can fail while other members leave.
func (n *Node) retire(ctx context.Context) error {
	_, hasDeadline := ctx.Deadline()
	if !hasDeadline {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, 6*peercall.Timeout(n.cfg.ElectionTimeout))
		defer cancel()
	}
	// unknownOutcome is the error of a removal request that may have succeeded anyway. If the
	// retries fail too, return this error, because theirs would wrongly say that the member was not
	// removed.
	var unknownOutcome error
	var firstRefusal time.Time
	for {
		handover := n.Depart(ctx, replica.Leaving)
		err := kv.Retire(ctx, n, n.id)
		switch {
		case err == nil:
			return nil
		case errors.Is(err, kv.ErrMemberNotFound) || n.isRemoved(): // the response to an earlier request may have been lost
			return n.awaitRemoval(ctx)
		case errors.Is(err, kv.ErrUnavailable):
			unknownOutcome = err
		}
		code := kv.CodeOf(err)
		isTemporary := code == kv.Unavailable || code == kv.Internal || handover.TimedOut
		if !isTemporary && n.othersSeemToWork() {
			firstRefusal = cmp.Or(firstRefusal, time.Now())
			isTemporary = hasDeadline || time.Since(firstRefusal) < refusalTimeouts*peercall.Unit(n.cfg.ElectionTimeout)
		}
		if !isTemporary || n.replica.Status().Leaderless {
			return cmp.Or(unknownOutcome, err)
		}
		select {
		case <-time.After(n.cfg.Heartbeat):
			continue
		case <-ctx.Done():
		case <-n.done:
		}
		if n.closing.removal.Load() != nil {
			return nil
		}
		return cmp.Or(unknownOutcome, err)
	}
}

// refusalTimeouts is how long [Node.Leave] retries if the cluster refuses the removal and the
// caller has set no deadline. The unit is election timeouts.
//
// Retries help because a healthy voter can briefly look failed while other members leave. The time
// is short, so that the operator soon sees a permanent error.
const refusalTimeouts = 3

// othersSeemToWork reports whether this member is connected to a majority of the other voters.
func (n *Node) othersSeemToWork() bool {
	c := n.CountVoters()
	others := c.All
	if c.HasVote {
		others--
	}
	return c.Connected > others/2
}
