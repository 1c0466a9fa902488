package core

import (
	"slices"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/concord-kv/concord/internal/replica/detector"
)

// This file decides when a leader gives up the leadership. Raft itself keeps a leader for as long
// as its heartbeats are answered.

// Time limits with which a leader decides whether to give up the leadership. Each value is a number
// of election timeouts.
const (
	commitLimit   = 3 // time allowed for a leader to commit an entry
	stallLimit    = 2 // time allowed for a leader's log write: one timeout to detect the stall, one to transfer the leadership
	retryInterval = 3 // minimum time between two transfers to a better voter, because each attempt delays the writes
)

// tenure tracks the progress and the leadership transfers of this leader in its current term. Its
// timestamps come from [Core.runTime], a clock that stops while the process is paused.
type tenure struct {
	commit         uint64 // the commit index at the time progressAt
	progressAt     int64  // when the leader last committed an entry, or had a reason to wait
	unchallengedAt int64  // when checkLeadership last found it neither cut off from a majority nor worse than another voter
	transferAt     int64  // when it last began a leadership transfer because another voter would lead better
	target         uint64 // of the transfer in progress
}

func (c *Core) startTenure() {
	c.tenure = tenure{progressAt: c.runTime(), unchallengedAt: c.runTime(), transferAt: never}
	c.detector.BecameLeader()
}

// checkLeadership gives up the leadership if another voter would serve better. It runs with each
// check of the detector.
//
// The leader has two means. A transfer makes its [Core.successor] the leader without an election
// timeout, but needs a working link to that voter. Stepping down needs nothing, and leaves the
// choice to an election. The first rule that applies decides:
//
//  1. A log write has taken two election timeouts: step down, because the transfer of rule 4 has
//     not succeeded.
//  2. The leader is cut off: it has had no links to a majority for an election timeout, and another
//     voter has them. Step down. Its heartbeats can still pass, so the others would never campaign.
//     If rule 5 applies too, its transfer gets one more election timeout.
//  3. The leader has committed none of its waiting entries for three election timeouts: step down.
//     This covers the failures that no probe shows, such as a link that loses only the entries. The
//     time starts again if a voter that lacks the next entry to commit acknowledges more entries.
//  4. A log write has taken one election timeout: transfer. A leader applies only entries that are
//     on its own disk.
//  5. The leader is outranked: its successor has a higher [detector.Grade]. Transfer, because the
//     leader has a fault, or lacks a link to a working voter, whose clients cannot write. The
//     leader first waits one election timeout, unless its fault is local. It makes at most one
//     attempt in three election timeouts.
//  6. The disk of the successor has repeatedly been much faster: transfer; see [diskComparison].
//
// Rules 1, 3, 4 and 5 do not apply if the other voters are slow too (see
// [detector.Detector.OthersAreSlow]), so an overloaded cluster keeps its leader. Rule 5 still
// applies then if the fault of the leader is local. Only rule 6 waits for [Standing.Pause]: in the
// other cases, some clients cannot write until the leader changes.
//
// The leadership also moves without this function: by an election when the leader is silent or its
// connection closes (see [election]), and by [InputTransferLeader], which an operator, a clean stop
// and the autopilot cause. In addition, raft makes a leader step down if no majority has answered
// for an election timeout (CheckQuorum), or if it is removed or demoted (StepDownOnRemoval). A
// leader also steps down at the limit [MaxStreams].
func (c *Core) checkLeadership() {
	t, d := &c.tenure, c.detector
	now := c.runTime()
	c.updateTenure()
	if c.conf.otherVoter(c.id) == raft.None {
		t.unchallengedAt = now
		return
	}
	stalled := c.state.DiskStalled && !d.OthersAreSlow()
	cutOff := !d.ReachesMajority() && d.KnowsEligibleVoter()
	outranked := c.isOutranked()
	if !cutOff && !outranked {
		t.unchallengedAt = now
	}

	stalledTooLong := stalled && c.writeDuration() > stallLimit*c.options.ElectionTimeout
	cutOffLimit := int64(1)
	if outranked {
		cutOffLimit++ // the transfer of rule 5 gets one election timeout
	}
	cutOffTooLong := cutOff && !d.Within(cutOffLimit, t.unchallengedAt)
	cannotCommit := !d.Within(commitLimit, t.progressAt)
	// A leader with a local fault is certain that it should transfer the leadership. Without such a
	// fault, it first collects health reports for one election timeout, so that it picks the right
	// successor.
	isCertain := c.hasLocalFault() || !d.Within(1, t.unchallengedAt)
	mayTryAgain := !d.Within(retryInterval, t.transferAt)

	switch {
	case stalledTooLong: // rule 1
		c.stepDown()
	case cutOffTooLong, cannotCommit: // rules 2 and 3
		c.state.Resigned = max(c.now, 1)
		c.stepDown()
	case c.conf.transferring: // wait for the result
	case stalled: // rule 4
		c.transferLeader(raft.None)
	case outranked && isCertain && mayTryAgain: // rule 5
		t.transferAt = now
		c.state.Yielded = max(c.now, 1)
		c.transferLeader(raft.None)
	case c.successorHasFasterDisk(): // rule 6
		c.state.SlowWrite = c.comparison.took
		c.transferLeader(raft.None)
	}
}

// updateTenure records when this leader last made progress, so that a stuck leader can be detected.
// It also records a failed leadership transfer.
func (c *Core) updateTenure() {
	t := &c.tenure
	hasCommitted := c.state.Commit != t.commit
	isIdle := c.state.Commit >= c.writes.lastIndex
	if hasCommitted || isIdle || c.detector.OthersAreSlow() {
		t.commit = c.state.Commit
		t.progressAt = c.runTime()
	}
	transferFailed := t.target != raft.None && !c.conf.transferring
	if transferFailed {
		c.recordSetback(t.target)
		t.target = raft.None
	}
}

// hasLocalFault reports whether this member has a fault that cannot be a false alarm: it is out of
// memory, or replica.Replica.SetFault has reported one.
func (c *Core) hasLocalFault() bool {
	return c.detector.ExternalFault() != detector.NoFault || c.state.Paused
}

// isOutranked reports whether another voter is healthier than this member, and so would be a better
// leader; see [detector.Grade].
func (c *Core) isOutranked() bool {
	own := c.detector.GradeOf(c.id)
	// If the other voters are slow too, the cluster is probably overloaded, and a new leader would
	// not help.
	mayBeLoad := !c.hasLocalFault() && c.detector.OthersAreSlow()
	if own == detector.GradeReachesAll || mayBeLoad {
		return false
	}
	_, best := c.successor()
	return best.grade > own
}

// successorHasFasterDisk reports whether this leader should transfer the leadership now, because
// the best other voter has a much faster disk.
func (c *Core) successorHasFasterDisk() bool {
	if !slices.ContainsFunc(c.conf.state.GetVoters(), c.comparison.isFaster) { // the usual case needs no ranking
		return false
	}
	id, best := c.successor()
	return best.fasterDisk && best.Pause == 0 && c.detector.WouldKeepLeadership(id)
}

// stepDown makes this leader a follower. The raft library has no call for that, so stepDown passes
// it an artificial message with a higher term. The term becomes durable before this member votes.
func (c *Core) stepDown() {
	_ = c.node.Step(&raftpb.Message{Type: raftpb.MsgAppResp.Enum(), From: new(c.id), To: new(c.id), Term: new(c.state.Term + 1)})
	c.observeRaft()
}
