package member

import (
	"context"
	"errors"
	"math"
	"slices"
	"time"

	"github.com/concord-kv/concord/internal/cluster/transport"
	"github.com/concord-kv/concord/internal/member/peercall"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/kv"
)

// ErrRemovedWhileAbsent is an [ErrRemoved] that no operator has requested. The next Open joins with a new ID.
var ErrRemovedWhileAbsent = &kv.Error{
	Code: kv.FailedPrecondition, Err: ErrRemoved,
	Message: "the cluster removed this member while it was absent; when it is opened again, it joins with a new member ID",
}

// absence decides whether a removed member joins again. At feature level 3, the cluster stores the cause of each
// removal. Below, the member joins again if it was out of contact for so long that the autopilot may have removed it.
type absence struct {
	node *Node

	lastContact time.Time     // zero until the first contact after the start
	gap         time.Duration // the longest time between two contacts, until gapEnd is old
	gapEnd      time.Time
}

// gapMemory is the number of election timeouts for which a time without contact still explains a removal. After
// a pause of the process, the member needs some time to notice that its leader has removed it.
const gapMemory = 10

// inContact reports whether messages pass in both directions between this member and a leader.
func (a *absence) inContact() bool {
	s := a.node.replica.Status()
	// The autopilot treats a failing member like an absent one. After a start, each member is failing until its links are tested.
	if s.Failing && !a.lastContact.IsZero() {
		return false
	}
	leader := s.Leader
	return leader == uint64(a.node.id) || slices.ContainsFunc(a.node.transport.Peers(), func(p transport.PeerStatus) bool {
		return p.ID == leader && p.Connected
	})
}

func (a *absence) observe(now time.Time, inContact bool) {
	if !inContact {
		return
	}
	if gap := a.length(now); !a.lastContact.IsZero() && gap > a.gap {
		a.gap, a.gapEnd = gap, now
	} else if now.Sub(a.gapEnd) > gapMemory*a.node.cfg.ElectionTimeout {
		a.gap = 0
	}
	a.lastContact = now
}

// length returns the length of the current absence, or of a longer one that has just ended.
func (a *absence) length(now time.Time) time.Duration {
	if a.lastContact.IsZero() {
		return math.MaxInt64 // the member was stopped for an unknown time
	}
	// Only the wall clock continues while the machine is suspended.
	return max(a.gap, now.Sub(a.lastContact), now.Round(0).Sub(a.lastContact.Round(0)))
}

// end saves that this member was removed, and returns the error that ends it. It returns nil if no member has
// responded with the cause.
func (a *absence) end(ctx context.Context) error {
	n, length := a.node, a.length(time.Now())
	r := a.askCause(ctx)
	if r.Cause == machine.NotRemoved {
		return nil
	}
	// The member notices the start of an absence later than the leader, so half the time is sufficient.
	wasDead := length >= max(r.DeadAfter/2, 3*n.cfg.ElectionTimeout)
	var addrs []string
	if (r.Cause == machine.RemovedWhileAbsent || r.Cause == machine.RemovedForUnknownCause && wasDead) && !n.closing.left.Load() {
		addrs = a.otherAddrs()
	}
	if err := n.updateMemberFile(func(f *memberfile.File) { f.Left, f.RejoinAt = true, addrs }); err != nil {
		return err
	}
	if len(addrs) > 0 {
		return ErrRemovedWhileAbsent
	}
	return n.removedError()
}

// askCause returns the cause of the removal from the local state, or else from a member that has rejected this one.
func (a *absence) askCause(ctx context.Context) removalResponse {
	n := a.node
	local := removalResponse{Cause: n.machine.RemovalOf(n.id), DeadAfter: n.machine.Settings().DeadAfter}
	if local.Cause != machine.NotRemoved {
		return local
	}
	for _, rejected := range a.rejections() {
		var r removalResponse
		short, cancel := context.WithTimeout(ctx, peercall.Timeout(n.cfg.ElectionTimeout))
		err := n.callPeer(short, rejected.Addr, removalRequest{n.id}, &r)
		cancel()
		switch {
		case kv.CodeOf(err) == kv.Unsupported: // an older program
			local.Cause = machine.RemovedForUnknownCause
		case err == nil && r.Cause != machine.NotRemoved:
			return r
		}
	}
	return local
}

// rejections returns the errors with which other members have reported the removal of this member.
func (a *absence) rejections() (all []*transport.RejectedError) {
	for _, p := range a.node.transport.Peers() {
		if rejected, ok := errors.AsType[*transport.RejectedError](p.Err); ok && rejected.Reason == transport.Removed {
			all = append(all, rejected)
		}
	}
	return all
}

// otherAddrs returns the addresses of the other members, first those that have responded.
func (a *absence) otherAddrs() (addrs []string) {
	for _, rejected := range a.rejections() {
		addrs = append(addrs, rejected.Addr)
	}
	for _, m := range a.node.machine.Members() {
		for _, addr := range a.node.peerAddrs(m) {
			if m.ID != a.node.id && !slices.Contains(addrs, addr) {
				addrs = append(addrs, addr)
			}
		}
	}
	return addrs
}
