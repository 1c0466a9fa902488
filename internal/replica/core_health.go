package replica

import (
	"slices"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"

	"github.com/concord-kv/concord/internal/cluster/transport"
)

// This file decides which members work. All times are run times; see Core.runTime.

// These limits are in election timeouts.
const (
	workLimit  = 2  // for messages to arrive, and for a committed entry to be stored
	applyLimit = 3  // for a committed entry to be applied
	jumboTime  = 60 // for which probes are as large as a jumbo frame, after a large message; it saves the traffic of idle clusters
	stuckLimit = 5  // see State.Stuck
)

// never is the timestamp of an event that has not happened. It lies far in the past, and now-never does not overflow.
const never = -maxNumber

type health struct {
	fault     Fault // from InputFault
	departure Departure
	own       report // the last one that was sent
	peers     map[uint64]*peerHealth

	checkAt, sendAt   int64
	slowAt, stalledAt int64 // when the disk was last slow, and last stalled
	appliedAt         int64 // when this member last applied an entry, or had none to wait for
	largeAt           int64 // when this member last sent or received a large message
	applies           pace
}

type peerHealth struct {
	notice                    condition
	applied                   uint64
	noticeAt, probeAt, downAt int64
	appendAt                  int64 // of the last message on Append; a ping can wait behind entries
	report                    report
	setbacks                  setbacks

	// Only the leader uses these fields.
	stores       pace
	workedAt     int64
	storedCommit uint64 // the commit index on its disk
	memory       peerMemory
}

var unknownPeer = peerHealth{
	noticeAt: never, probeAt: never, appendAt: never, downAt: never,
	report: report{at: never}, stores: pace{setAt: never, reached: never}, workedAt: never, memory: peerMemory{requestedAt: never},
}

// pace measures the time by which an index follows the commit index. Progress alone does not show that a member keeps up.
type pace struct {
	target         uint64
	setAt, reached int64 // the index has reached what was committed at the time reached
}

func (p *pace) observe(index, commit uint64, now int64) {
	if index >= commit {
		*p = pace{commit, now, now}
	} else if index >= p.target {
		*p = pace{commit, now, p.setAt}
	}
}

func (c *Core) startHealth(receiving func(uint64) bool) {
	c.receiving = func(from uint64) bool { return receiving != nil && receiving(from) }
	c.health = health{
		own: report{member: c.id, incarnation: c.incarnation}, peers: map[uint64]*peerHealth{},
		slowAt: never, largeAt: never, stalledAt: never, appliedAt: c.now, applies: pace{setAt: c.now, reached: c.now},
	}
}

func (c *Core) peer(id uint64) *peerHealth {
	p := c.health.peers[id]
	if p == nil {
		p = new(unknownPeer)
		if len(c.health.peers) < maxContacts {
			c.health.peers[id] = p
		}
	}
	return p
}

// within reports whether fewer than n election timeouts have passed since a time.
func (c *Core) within(n, since int64) bool {
	return c.runTime()-since < n*int64(c.options.ElectionTimeout)
}

// reportSoon makes the next Take send the notice and the probe.
func (c *Core) reportSoon() { c.health.checkAt, c.health.sendAt = never, never }

// checkHealth runs once per heartbeat interval, and after news.
func (c *Core) checkHealth() {
	c.followLeaderSize()
	h, now := &c.health, c.runTime()
	if now < h.checkAt {
		return
	}
	h.checkAt = now + int64(c.options.HeartbeatInterval)
	old := h.own
	c.checkRoom()
	c.checkPause()
	c.checkPausedPeers()
	h.own.at, h.own.fault, h.own.departure, h.own.hears = now, c.ownFault(), h.departure, nil
	for _, id := range c.conf.members {
		if p := c.peer(id); c.within(workLimit, p.probeAt) && (c.within(workLimit, p.appendAt) || c.receiving(id)) {
			h.own.hears = append(h.own.hears, id)
		}
		if c.within(jumboTime, h.largeAt) && c.responds(id) && !c.linked(c.id, id) { // smaller probes would hide the fault
			h.largeAt = now
		}
	}
	h.own.fit = h.own.fault == NoFault && c.reachesMajority()
	h.own.room, h.own.paused = c.hasRoom(), c.state.Paused
	h.own.busy = c.within(1, h.slowAt) || c.state.Leader != c.id && c.receiving(c.state.Leader)
	c.state.Failing = h.own.fault != NoFault || !c.linked(c.id, c.state.Leader)
	if now >= h.sendAt || h.own.condition != old.condition || !slices.Equal(h.own.hears, old.hears) {
		h.sendAt = now + int64(c.options.ElectionTimeout)/2
		c.sendReports()
	}
	if c.isLeader() {
		for _, id := range c.conf.members {
			if c.faultOf(id) == NoFault {
				c.peer(id).workedAt = now
			}
		}
		c.checkLeadership()
	}
}

func (c *Core) ownFault() Fault {
	h, now := &c.health, c.runTime()
	h.applies.observe(c.state.Applied, c.state.Commit, now)
	if c.state.Applied >= c.writes.lastIndex {
		h.appliedAt = now
	}
	c.state.Stuck = !c.within(stuckLimit, h.appliedAt)
	switch {
	case h.fault != NoFault:
		return h.fault
	case c.state.Paused:
		return FaultMemory
	case c.within(workLimit, h.stalledAt):
		return FaultStalled
	case c.isLeader() && c.within(applyLimit, h.appliedAt): // its clients would overload the next leader too
	case c.replaying() || !c.within(applyLimit, h.applies.reached):
		return FaultApply
	}
	return NoFault
}

func (c *Core) noteSize(payload []byte) {
	if len(payload) > probeBytes {
		c.health.largeAt = c.runTime()
	}
}

func (c *Core) sendReports() {
	notice := noticeMessage{condition: c.health.own.condition, applied: c.state.Applied, memory: c.announcedMemory()}.encode()
	if leader := c.state.Leader; c.state.Paused && leader != raft.None && !c.conf.isVoter(leader) { // the configuration is outdated
		c.sendPayload(leader, transport.Control, notice)
	}
	if !slices.Contains(c.conf.members, c.id) {
		return
	}
	c.health.own.number++
	var probes [2][]byte
	for _, id := range c.conf.members {
		if votes := c.conf.isVoter(id); id != c.id && (votes || c.conf.isVoter(c.id)) {
			probe := &probes[oneIf(votes)]
			if *probe == nil {
				*probe = c.encodeProbe(votes && c.conf.isVoter(c.id))
			}
			c.sendPayload(id, transport.Control, notice)
			c.sendPayload(id, transport.Append, encodePing())
			c.out.Messages = append(c.out.Messages, Message{id, transport.Bulk, *probe})
		}
	}
}

// encodeProbe returns a probe with the reports of this member, of the absent members, and optionally of the voters.
func (c *Core) encodeProbe(withVoters bool) []byte {
	m := probeMessage{reports: []report{c.health.own}, minSize: probeBytes}
	for _, id := range c.conf.members {
		r := c.peer(id).report
		absent := !c.within(workLimit, r.at) || r.departure == Stopping
		if r.member != 0 && (absent || withVoters && c.conf.isVoter(id)) {
			m.reports = append(m.reports, r)
		}
	}
	if c.options.JumboFrames || c.within(jumboTime, c.health.largeAt) {
		m.minSize = jumboProbeBytes
	}
	return m.encode(c.runTime())
}

// isLate reports whether a message was probably sent before the connection was closed.
func (c *Core) isLate(p *peerHealth) bool {
	return c.runTime()-p.downAt < int64(c.options.HeartbeatInterval)
}

func (c *Core) receiveHealth(from uint64, e envelope) error {
	p, now := c.peer(from), c.runTime()
	switch e.readHealthKind() {
	case kindNotice:
		m := decodeNotice(e)
		p.notice, p.applied, p.noticeAt = m.condition, m.applied, now
		c.recordMemory(from, int64(min(m.memory, maxNumber)))
	case kindPing:
		if !c.within(workLimit, p.appendAt) {
			c.health.checkAt = never
		}
		p.appendAt = now
	case kindProbe:
		reports, err := decodeProbe(e, now)
		if err != nil {
			return err
		}
		if !c.isLate(p) {
			p.probeAt = now
		}
		for _, r := range reports {
			old := &c.peer(r.member).report
			if r.member != c.id && (r.incarnation == old.incarnation && r.number > old.number || r.incarnation != old.incarnation && r.at > old.at) {
				if r.member == from && (r.incarnation != old.incarnation || !slices.Equal(r.hears, old.hears)) {
					c.reportSoon() // the member may have missed the last probe
				}
				*old = r
			}
		}
		c.health.checkAt = never
	}
	return nil
}

// recordAck processes a response to entries or to a heartbeat, before raft does.
func (c *Core) recordAck(m *raftpb.Message) {
	from, now := m.GetFrom(), c.runTime()
	p := c.peer(from)
	if !c.isLeader() || m.GetTerm() != c.state.Term || m.GetReject() || c.isLate(p) ||
		now-p.stores.reached < int64(c.options.HeartbeatInterval/2) {
		return
	}
	c.node.WithProgress(func(id uint64, _ raft.ProgressType, pr tracker.Progress) {
		if id != from {
			return
		}
		p.stores.observe(max(pr.Match, m.GetIndex()), c.state.Commit, now)
		if m.GetIndex() > pr.Match && !pr.IsLearner { // the next commit may wait until this voter has caught up
			c.tenure.progressAt = now
		}
	})
}

// stores reports whether a member stores the committed entries of this leader in time. After a pause of this process,
// that is unknown until the next message.
func (c *Core) stores(id uint64) bool {
	return id == c.id ||
		c.within(workLimit, c.peer(id).stores.reached) && c.now-c.contacts.last[id].time < workLimit*int64(c.options.ElectionTimeout)
}

// faultOf is the definition of a working member. Only the leader can call it.
func (c *Core) faultOf(id uint64) Fault {
	p := c.peer(id)
	switch {
	case id == c.id:
		return c.health.own.fault
	case !c.responds(id):
		return FaultSilent
	case c.within(workLimit, p.noticeAt) && p.notice.fault != NoFault:
		return p.notice.fault
	case !c.linked(c.id, id):
		return FaultLink
	case !c.stores(id):
		return FaultLog
	}
	return NoFault
}

func (c *Core) responds(id uint64) bool {
	last, ok := c.contacts.last[id]
	return ok && c.within(workLimit, last.runTime) && last.runTime-c.peer(id).downAt >= int64(c.options.HeartbeatInterval)
}

// departureOf returns the last announcement of a member, also after its end.
func (c *Core) departureOf(id uint64) Departure {
	switch p := c.peer(id); {
	case id == c.id:
		return c.health.departure
	case c.isOlderProgram(id):
		return Staying
	case p.noticeAt+int64(c.options.ElectionTimeout) > p.report.at:
		return p.notice.departure
	default:
		return p.report.departure
	}
}
