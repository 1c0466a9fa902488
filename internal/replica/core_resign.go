package replica

import (
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
)

// This file ends a leadership that prevents writes. Raft itself keeps a leader for as long as its heartbeats are answered.

// These times are in election timeouts.
const (
	commitLimit   = 3  // for a leader to commit an entry
	transferPause = 3  // between two attempts, because each delays the writes
	campaignDelay = 4  // for which an unfit voter leaves the election to the others
	resignMemory  = 20 // for which a leader that has resigned does the same
)

// tenure describes the work of this leader in its term, in run time.
type tenure struct {
	commit     uint64
	progressAt int64 // when the leader last committed an entry, or had a reason to wait
	bestAt     int64 // when it last knew no better leader
	transferAt int64
}

func (c *Core) startTenure() {
	c.tenure = tenure{progressAt: c.runTime(), bestAt: c.runTime(), transferAt: never}
	for _, id := range c.conf.members {
		c.peer(id).stores = unknownPeer.stores
	}
}

func (c *Core) checkLeadership() {
	t, now := &c.tenure, c.runTime()
	if c.state.Commit != t.commit || c.state.Commit >= c.writes.lastIndex || len(c.writes.pending) > 0 || c.othersAreSlow() {
		t.commit, t.progressAt = c.state.Commit, now
	}
	if c.conf.otherVoter(c.id) == raft.None {
		t.bestAt = now
		return
	}
	next, cutOff := raft.None, !c.reachesMajority() && c.hearsFitVoter()
	if own := c.grade(c.id); own < reachesAll && (c.health.fault != NoFault || c.state.Paused || !c.othersAreSlow()) {
		if best := c.successor(); best != raft.None && c.grade(best) > own {
			next = best
		}
	}
	switch {
	case !c.within(commitLimit, t.progressAt), cutOff && !c.within(1+oneIf(next != raft.None), t.bestAt):
		if c.state.Resigned = max(c.now, 1); !cutOff {
			c.state.FailedAt = c.now
		}
		c.stepDown()
	case next == raft.None && !cutOff:
		t.bestAt = now
	case c.within(1, t.bestAt) && c.health.fault == NoFault && !c.state.Paused: // the reports about one event arrive at different times
	case next != raft.None && !c.conf.transferring && !c.within(transferPause, t.transferAt):
		t.transferAt, c.state.Yielded = now, max(c.now, 1)
		c.transferLeader(next)
	}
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

// checkDisk makes a leader with a stalled disk transfer leadership, and step down if that fails. Other Raft
// implementations lacked this: hashicorp/raft#503, cockroachdb/cockroach#41691, tarantool/tarantool#9399.
func (c *Core) checkDisk() {
	duration := time.Duration(0) // of the oldest write in progress
	if len(c.writes.pending) > 0 {
		duration = time.Duration(c.now - c.writes.pending[0].started)
	}
	if duration > c.options.ElectionTimeout/2 {
		c.health.slowAt = c.runTime()
	}
	if c.state.DiskStalled = duration > c.options.ElectionTimeout; !c.state.DiskStalled {
		return
	}
	c.health.stalledAt = c.runTime()
	if !c.isLeader() || c.conf.otherVoter(c.id) == raft.None || c.othersAreSlow() {
		return
	}
	c.state.FailedAt = c.now
	if duration > 2*c.options.ElectionTimeout {
		c.stepDown()
	} else if !c.conf.transferring {
		c.transferLeader(raft.None)
	}
}
