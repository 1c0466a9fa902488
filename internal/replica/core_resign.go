package replica

import (
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
)

// This file decides when a leader gives up the leadership. Raft itself keeps a leader for as long as its heartbeats are answered.

// These times are in election timeouts.
const (
	commitLimit   = 3  // for a leader to commit an entry
	stallLimit    = 2  // for a leader to finish a log write or to transfer the leadership
	retryInterval = 3  // between two transfers to a higher grade, because each attempt delays the writes
	campaignDelay = 4  // for which an unfit voter leaves the election to the others
	resignMemory  = 20 // for which a leader that has resigned does the same
)

// tenure describes the work of this leader in its term, in run time.
type tenure struct {
	commit     uint64
	progressAt int64  // when the leader last committed an entry, or had a reason to wait
	bestAt     int64  // when it last reached a majority and knew no voter with a higher grade
	transferAt int64  // when it last began a transfer to such a voter
	target     uint64 // of the transfer in progress
}

func (c *Core) startTenure() {
	c.tenure = tenure{progressAt: c.runTime(), bestAt: c.runTime(), transferAt: never}
	for _, id := range c.conf.members {
		c.peer(id).stores = unknownPeer.stores
	}
}

// checkLeadership gives up the leadership if another voter would serve better. Only the last case waits for the pause:
// in the others, clients cannot write until the leader changes.
func (c *Core) checkLeadership() {
	t, now := &c.tenure, c.runTime()
	c.updateTenure()
	if c.conf.otherVoter(c.id) == raft.None {
		t.bestAt = now
		return
	}
	stalled := c.state.DiskStalled && !c.othersAreSlow()
	cutOff := !c.reachesMajority() && c.hearsFitVoter()
	outranked := c.isOutranked()
	if !cutOff && !outranked {
		t.bestAt = now
	}
	// The reports about one event arrive at different times. Acting on the first could select the wrong voter.
	certain := c.hasLocalFault() || !c.within(1, t.bestAt)
	cutOffTooLong := cutOff && !c.within(1+oneIf(outranked), t.bestAt) // a transfer gets one election timeout
	switch {
	case stalled && c.writeDuration() > stallLimit*c.options.ElectionTimeout:
		c.stepDown()
	case cutOffTooLong, !c.within(commitLimit, t.progressAt):
		c.state.Resigned = max(c.now, 1)
		c.stepDown()
	case c.conf.transferring:
	case stalled:
		c.transferLeader(raft.None)
	case outranked && certain && !c.within(retryInterval, t.transferAt):
		t.transferAt = now
		c.state.Yielded = max(c.now, 1)
		c.transferLeader(raft.None)
	case c.successorHasFasterDisk():
		c.state.SlowWrite = c.comparison.took
		c.transferLeader(raft.None)
	}
}

func (c *Core) updateTenure() {
	t := &c.tenure
	hasCommitted := c.state.Commit != t.commit
	isIdle := c.state.Commit >= c.writes.lastIndex
	if hasCommitted || isIdle || len(c.writes.pending) > 0 || c.othersAreSlow() {
		t.commit, t.progressAt = c.state.Commit, c.runTime()
	}
	transferFailed := t.target != raft.None && !c.conf.transferring
	if transferFailed {
		c.recordSetback(t.target)
		t.target = raft.None
	}
}

// hasLocalFault reports whether this member has a fault that neither load nor a late report can explain.
func (c *Core) hasLocalFault() bool { return c.health.fault != NoFault || c.state.Paused }

// isOutranked reports whether the successor has a higher grade than this leader. Load lowers grades too, so the leader
// of a cluster that is only slow is not outranked.
func (c *Core) isOutranked() bool {
	own := c.grade(c.id)
	mayBeLoad := !c.hasLocalFault() && c.othersAreSlow()
	if own == reachesAll || mayBeLoad {
		return false
	}
	_, best := c.successor()
	return best.grade > own
}

// successorHasFasterDisk reports whether a voluntary transfer would make the writes much faster.
func (c *Core) successorHasFasterDisk() bool {
	if !slices.ContainsFunc(c.conf.state.GetVoters(), c.comparison.isFaster) { // the usual case needs no ranking
		return false
	}
	id, best := c.successor()
	return best.fasterDisk && best.Pause == 0 && c.mayFollowAsLeader(id)
}

// othersAreSlow reports whether another leader would also have to wait for a busy voter.
func (c *Core) othersAreSlow() bool {
	voters, busy, ready := c.conf.state.GetVoters(), 0, 0
	for _, id := range voters {
		switch p, r := c.peer(id), c.reportOf(id); {
		case id == c.id || !c.responds(id) && r == nil:
		case c.within(workLimit, p.noticeAt) && p.notice.busy || r != nil && r.busy || c.receiving(id):
			busy++
		default:
			ready++
		}
	}
	return busy > 0 && ready <= len(voters)/2
}

func (c *Core) hearsFitVoter() bool {
	return slices.ContainsFunc(c.conf.state.GetVoters(), func(id uint64) bool {
		p := c.peer(id)
		return c.responds(id) && c.within(workLimit, p.noticeAt) && p.notice.fit
	})
}

// stepDown passes raft an artificial message with a higher term. The term becomes durable before this member votes.
func (c *Core) stepDown() {
	from := c.conf.otherVoter(c.id)
	_ = c.node.Step(&raftpb.Message{Type: raftpb.MsgAppResp.Enum(), From: &from, To: new(c.id), Term: new(c.state.Term + 1)})
	c.observeRaft()
}

// campaign starts an election. A voter that would be a bad leader first gives the others time. It cannot abstain for good,
// because it may have the only complete log.
func (c *Core) campaign() {
	timeout := int64(c.options.ElectionTimeout)
	resigned := c.state.Resigned != 0 && c.now-c.state.Resigned < resignMemory*timeout
	if !c.conf.isOnlyVoter(c.id) && (resigned || !c.health.own.fit && c.hearsFitVoter()) {
		_ = c.node.ForgetLeader()
		c.observeRaft()
		if c.now-c.election.leaderlessSince < campaignDelay*timeout {
			return
		}
	}
	_ = c.node.Campaign()
}

// writeDuration returns for how long the oldest log write has been in progress, or 0.
func (c *Core) writeDuration() time.Duration {
	if len(c.writes.pending) == 0 {
		return 0
	}
	return time.Duration(c.now - c.writes.pending[0].started)
}

// checkDisk detects a stalled disk. A leader with such a disk still sends heartbeats, so Raft would keep it:
// hashicorp/raft#503, cockroachdb/cockroach#41691, tarantool/tarantool#9399.
func (c *Core) checkDisk() {
	duration := c.writeDuration()
	if duration > c.options.ElectionTimeout/2 {
		c.health.slowAt = c.runTime()
	}
	stalled := duration > c.options.ElectionTimeout
	if stalled {
		c.health.stalledAt = c.runTime()
	}
	if stalled && !c.state.DiskStalled {
		c.health.checkAt = never
	}
	c.state.DiskStalled = stalled
}
