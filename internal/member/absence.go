package member

import (
	"context"
	"errors"
	"math"
	"slices"
	"time"

	"github.com/concord-kv/concord/internal/cluster/transport"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/kv"
)

// ErrRemovedWhileAbsent means that the autopilot, not an operator, removed this member while it was
// unreachable. It wraps [ErrRemoved]. The next call of Open joins the cluster with a new member ID.
var ErrRemovedWhileAbsent = &kv.Error{
	Code: kv.FailedPrecondition, Err: ErrRemoved,
	Message: "the cluster removed this member while it was absent; when it is opened again, it joins with a new member ID",
}

// absence measures how long this member has been without a leader. A removed member uses this to
// judge whether it was removed for being offline, and so should rejoin.
type absence struct {
	node *Node

	lastContact time.Time // zero until the first contact after the start
	// gap is the length of the longest recent period without contact with a leader, and gapEnd is
	// the time at which that period ended. The period is forgotten some time after its end; see
	// [gapMemory].
	gap    time.Duration
	gapEnd time.Time
}

// gapMemory is how long a member remembers that it was cut off from the leader, in election
// timeouts. The outage may explain a removal from the cluster that the member learns of only after
// reconnecting.
const gapMemory = 10

// inContact reports whether messages pass in both directions between this member and a leader.
func (a *absence) inContact() bool {
	s := a.node.replica.Status()
	// A failing member counts as having no contact with the leader, as it does for the autopilot.
	// Skip this check before the first contact, because s.Failing is always true at startup.
	if s.Failing && !a.lastContact.IsZero() {
		return false
	}
	if s.Leader == uint64(a.node.id) {
		return true
	}
	return slices.ContainsFunc(a.node.transport.Peers(), func(p transport.PeerStatus) bool { return p.ID == s.Leader && p.Connected })
}

// observe records whether the member is in contact with a leader at the time now.
func (a *absence) observe(now time.Time, inContact bool) {
	if !inContact {
		return
	}
	gap := a.length(now)
	switch {
	case !a.lastContact.IsZero() && gap > a.gap:
		a.gap = gap
		a.gapEnd = now
	case now.Sub(a.gapEnd) > gapMemory*a.node.cfg.ElectionTimeout:
		a.gap = 0
	}
	a.lastContact = now
}

// length returns how long this member has been without a leader. Shortly after the contact is
// restored, it still returns the length of the interruption.
func (a *absence) length(now time.Time) time.Duration {
	if a.lastContact.IsZero() {
		return math.MaxInt64 // the member was stopped for an unknown time
	}
	// Also measure with the wall clock, because the monotonic clock stops while the machine is
	// suspended.
	return max(a.gap, now.Sub(a.lastContact), now.Round(0).Sub(a.lastContact.Round(0)))
}

// end waits until the removal of this member from the cluster is complete, and records the removal
// on disk. It returns the error with which the member must stop, or nil if ctx ends first.
func (a *absence) end(ctx context.Context) error {
	n := a.node
	length := a.length(time.Now()) // before the wait, which is not a part of the absence
	if n.awaitRemoval(ctx) != nil {
		return nil
	}
	if n.cfg.OperatorManaged {
		return kv.Errorf(kv.FailedPrecondition, "%w; the old data directory of this member cannot be used any more: "+
			"to add the member again, start it with an empty data directory", ErrRemoved)
	}
	r := n.closing.removal.Load()
	// Guess whether this member was absent so long that the autopilot considered it dead. Use only
	// half of DeadAfter, because this member notices a lost contact later than the leader does.
	wasDead := length >= max(r.DeadAfter/2, 3*n.cfg.ElectionTimeout)
	// Guess the cause of the removal if the cluster has not stored it, as is the case below feature
	// level 3.
	probablyByAutopilot := r.Cause == machine.RemovedForUnknownCause && wasDead
	byAutopilot := r.Cause == machine.RemovedWhileAbsent || probablyByAutopilot
	var addrs []string // where the next start joins again
	if byAutopilot && !n.closing.left.Load() {
		addrs = n.otherAddrs()
	}
	err := n.updateMemberFile(func(f *memberfile.File) {
		f.Left = true
		f.RejoinAt = addrs
	})
	if err != nil {
		return err
	}
	if len(addrs) > 0 {
		return ErrRemovedWhileAbsent
	}
	return n.removedError()
}

// rejections returns the errors with which other members have reported the removal of this member.
func (n *Node) rejections() (all []*transport.RejectedError) {
	if n.transport == nil {
		return nil
	}
	for _, p := range n.transport.Peers() {
		if rejected, ok := errors.AsType[*transport.RejectedError](p.Err); ok && rejected.Reason == transport.Removed {
			all = append(all, rejected)
		}
	}
	return all
}

// otherAddrs returns the peer addresses of the other members. Addresses that have rejected a
// connection from this member come first, because they are known to respond.
func (n *Node) otherAddrs() (addrs []string) {
	for _, rejected := range n.rejections() {
		addrs = append(addrs, rejected.Addr)
	}
	for _, m := range n.machine.Members() {
		for _, addr := range n.peerAddrs(m) {
			if m.ID != n.id && !slices.Contains(addrs, addr) {
				addrs = append(addrs, addr)
			}
		}
	}
	return addrs
}
