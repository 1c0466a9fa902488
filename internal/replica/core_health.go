package replica

import (
	"slices"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"

	"github.com/concord-kv/concord/internal/cluster/transport"
)

// This file connects the failure detector to the core. See [detector] for the rules.

// checkHealth runs the check of the detector if it is due, and the decisions that depend on it.
func (c *Core) checkHealth() {
	c.followLeaderSize()
	if !c.detector.startCheck() {
		return
	}
	c.checkRoom()
	c.checkPause()
	c.checkPausedPeers()
	send := c.detector.check(ownFacts{
		leader:       c.state.Leader,
		isLeader:     c.isLeader(),
		applied:      c.state.Applied,
		commit:       c.state.Commit,
		lastIndex:    c.writes.lastIndex,
		replaying:    c.replaying(),
		paused:       c.state.Paused,
		memoryScarce: c.memory.Scarce,
	})
	c.state.Stuck = c.detector.isStuck()
	c.state.Failing = c.detector.ownCondition().fault != NoFault || !c.detector.linked(c.id, c.state.Leader)
	if send {
		c.sendHealth()
	}
	if c.isLeader() {
		c.checkLeadership()
	}
}

// checkDisk detects a stalled disk. A leader with such a disk still sends heartbeats, so Raft would keep it:
// hashicorp/raft#503, cockroachdb/cockroach#41691, tarantool/tarantool#9399.
func (c *Core) checkDisk() {
	stalled := c.detector.observeWrite(c.writeDuration())
	if stalled && !c.state.DiskStalled {
		c.detector.checkSoon()
	}
	c.state.DiskStalled = stalled
}

// sendHealth sends a notice, a ping and a probe to each other member. Two learners exchange nothing.
func (c *Core) sendHealth() {
	notice := noticeMessage{condition: c.detector.ownCondition(), applied: c.state.Applied, memory: c.announcedMemory()}.encode()
	// A paused member applies no configuration changes, so its leader can be missing from its configuration.
	leader := c.state.Leader
	if c.state.Paused && leader != raft.None && !c.conf.isVoter(leader) {
		c.sendPayload(leader, transport.Control, notice)
	}
	if !slices.Contains(c.conf.members, c.id) {
		return
	}
	betweenVoters, withLearner := c.detector.nextProbes()
	var voterProbe, learnerProbe []byte // encoded at their first use
	ping := encodePing()
	for _, id := range c.conf.members {
		var probe []byte
		switch {
		case id == c.id:
			continue
		case c.conf.isVoter(c.id) && c.conf.isVoter(id):
			if voterProbe == nil {
				voterProbe = betweenVoters.encode(c.runTime())
			}
			probe = voterProbe
		case c.conf.isVoter(c.id) || c.conf.isVoter(id):
			if learnerProbe == nil {
				learnerProbe = withLearner.encode(c.runTime())
			}
			probe = learnerProbe
		default:
			continue
		}
		c.sendPayload(id, transport.Control, notice)
		c.sendPayload(id, transport.Append, ping)
		c.sendPayload(id, transport.Bulk, probe)
	}
}

// receiveHealth passes a message to the detector. It ignores the kinds that a later program may add.
func (c *Core) receiveHealth(from uint64, e envelope) error {
	switch e.readHealthKind() {
	case kindNotice:
		m := decodeNotice(e)
		c.detector.noticeReceived(from, m)
		c.recordMemory(from, m)
	case kindPing:
		c.detector.pingReceived(from)
	case kindProbe:
		reports, err := decodeProbe(e, c.runTime())
		if err != nil {
			return err
		}
		c.detector.probeReceived(from, reports)
	}
	return nil
}

// recordAck processes a response to entries or to a heartbeat, before raft does.
func (c *Core) recordAck(m *raftpb.Message) {
	from := m.GetFrom()
	isAck := c.leadsTerm(m.GetTerm()) && !m.GetReject()
	if !isAck || !c.detector.wantsAck(from) {
		return
	}
	c.node.WithProgress(func(id uint64, _ raft.ProgressType, pr tracker.Progress) {
		if id != from {
			return
		}
		c.detector.ackReceived(from, max(pr.Match, m.GetIndex()), c.state.Commit)
		voterCatchesUp := m.GetIndex() > pr.Match && !pr.IsLearner
		if voterCatchesUp { // the next commit may wait for this voter, which is no reason to resign
			c.tenure.progressAt = c.runTime()
		}
	})
}
