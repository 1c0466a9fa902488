package core

import (
	"slices"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"

	"github.com/concord-kv/concord/internal/cluster/channel"
	"github.com/concord-kv/concord/internal/replica/detector"
)

// This file connects the failure detector to the core. See package [detector] for the rules.

// checkHealth runs the periodic check of the failure detector if it is due. It also decides whether
// this member must stop applying entries for lack of memory, and whether it must give up the
// leadership.
func (c *Core) checkHealth() {
	c.followLeaderSize()
	if !c.detector.StartCheck() {
		return
	}
	c.checkRoom()
	c.checkPause()
	c.checkPausedPeers()
	send := c.detector.Check(detector.OwnFacts{
		Leader:       c.state.Leader,
		IsLeader:     c.isLeader(),
		Applied:      c.state.Applied,
		Commit:       c.state.Commit,
		LastIndex:    c.writes.lastIndex,
		Replaying:    c.replaying(),
		Paused:       c.state.Paused,
		MemoryScarce: c.memory.Scarce,
	})
	c.state.Stuck = c.detector.IsStuck()
	c.state.Failing = c.detector.OwnCondition().Fault != detector.NoFault || !c.detector.Linked(c.id, c.state.Leader)
	c.checkFollowing()
	if send {
		c.sendHealth()
	}
	if c.isLeader() {
		c.checkLeadership()
	}
}

// leftBehindLimit is the number of election timeouts until [State.LeftBehind] is set.
const leftBehindLimit = 3

// following records when this member last had no reason to think that it is left behind.
type following struct {
	commit uint64
	at     int64 // from [Core.runTime]
}

// checkFollowing sets [State.LeftBehind]. Raft shows nothing in this case: heartbeats still pass,
// and their commit index ends at the last entry that the follower has acknowledged.
func (c *Core) checkFollowing() {
	leader := c.state.Leader
	isBehind := leader != raft.None && c.detector.AppliedBy(leader) > c.state.Commit
	if !isBehind || c.state.Commit != c.following.commit {
		c.following = following{commit: c.state.Commit, at: c.runTime()}
	}
	c.state.LeftBehind = !c.detector.Within(leftBehindLimit, c.following.at)
}

// Fault returns the fault that this member has found in itself at its last health check.
func (c *Core) Fault() detector.Fault { return c.detector.OwnCondition().Fault }

// checkDisk detects a stalled disk. Raft alone would never replace a leader with such a disk,
// because that leader still sends heartbeats. See hashicorp/raft#503, cockroachdb/cockroach#41691,
// tarantool/tarantool#9399.
func (c *Core) checkDisk() {
	stalled := c.detector.ObserveWrite(c.writeDuration())
	if stalled && !c.state.DiskStalled {
		c.detector.CheckSoon()
	}
	c.state.DiskStalled = stalled
}

// sendHealth sends the failure detector's messages to each other member; see [noticeMessage],
// [encodePing] and [detector.Probe]. A learner sends none to other learners.
func (c *Core) sendHealth() {
	notice := noticeMessage{condition: c.detector.OwnCondition(), applied: c.state.Applied, memory: c.announcedMemory()}.encode()
	// A member that is out of memory applies no membership changes, so its voter list may lack the
	// current leader. Send the health message to that leader anyway.
	leader := c.state.Leader
	if c.state.Paused && leader != raft.None && !c.conf.isVoter(leader) {
		c.sendPayload(leader, channel.Control, notice)
	}
	if !slices.Contains(c.conf.members, c.id) {
		return
	}
	betweenVoters, withLearner := c.detector.NextProbes()
	var voterProbe, learnerProbe []byte // encoded at their first use
	ping := encodePing()
	for _, id := range c.conf.members {
		var probe []byte
		switch {
		case id == c.id:
			continue
		case c.conf.isVoter(c.id) && c.conf.isVoter(id):
			if voterProbe == nil {
				voterProbe = encodeProbe(betweenVoters, c.runTime())
			}
			probe = voterProbe
		case c.conf.isVoter(c.id) || c.conf.isVoter(id):
			if learnerProbe == nil {
				learnerProbe = encodeProbe(withLearner, c.runTime())
			}
			probe = learnerProbe
		default:
			continue
		}
		c.sendPayload(id, channel.Control, notice)
		c.sendPayload(id, channel.Append, ping)
		c.sendPayload(id, channel.Bulk, probe)
	}
}

// receiveHealth passes a notice, ping or probe to the failure detector. It ignores unknown kinds of
// health messages, which a later version of Concord may add.
func (c *Core) receiveHealth(from uint64, e envelope) error {
	switch e.readHealthKind() {
	case kindNotice:
		m := decodeNotice(e)
		c.detector.NoticeReceived(from, m.condition, m.applied)
		c.recordMemory(from, m)
	case kindPing:
		c.detector.PingReceived(from)
	case kindProbe:
		reports, err := decodeProbe(e, c.runTime())
		if err != nil {
			return err
		}
		c.detector.ProbeReceived(from, reports)
	}
	return nil
}

// recordAck tells the failure detector how much of the log a follower has stored. m is the
// follower's response to a MsgApp or a heartbeat. Call recordAck before raft processes m.
func (c *Core) recordAck(m *raftpb.Message) {
	from := m.GetFrom()
	isAck := c.leadsTerm(m.GetTerm()) && !m.GetReject()
	if !isAck || !c.detector.WantsAck(from) {
		return
	}
	c.node.WithProgress(func(id uint64, _ raft.ProgressType, pr tracker.Progress) {
		if id != from {
			return
		}
		c.detector.AckReceived(from, max(pr.Match, m.GetIndex()), c.state.Commit)
		// The leader must not step down while the next commit waits for a voter that makes
		// progress. A voter that already has that entry does not count: new entries could otherwise
		// keep a leader that reaches only a minority.
		nextCommit := max(c.state.Commit+1, c.termStart)
		commitWaitsForIt := !pr.IsLearner && pr.Match < nextCommit
		if commitWaitsForIt && m.GetIndex() > pr.Match {
			c.tenure.progressAt = c.runTime()
		}
	})
}
