package core

import (
	"go.etcd.io/raft/v3/quorum"
	"go.etcd.io/raft/v3/raftpb"
)

// readLease is the read lease of a leader. While a quorum has promised not to elect
// another leader, the leader serves linearizable reads without contacting the other
// members. The lease starts when the heartbeats were sent, not when they were answered,
// and is shorter than an election timeout. Source: Ongaro, "Consensus: Bridging Theory
// and Practice", 2014, section 6.4.1. etcd-io/raft#99 and etcd-io/raft#166 describe
// errors in other implementations.
type readLease struct {
	acks             map[uint64]int64 // per member, when the last heartbeat that it answered was sent
	lastSent         int64            // when the last heartbeat was sent
	lastReadPosition uint64           // greatest read position in a heartbeat
	ended            bool             // a leadership transfer has started in this term
}

// leasePromise is a follower's promise to elect no other leader, whose writes the reads of the
// lease holder would miss.
type leasePromise struct {
	until        int64      // end of the promise; only Core.mayElect checks it
	leader, term uint64     // of the last heartbeat
	response     raftHeader // to the last heartbeat
}

// promiseLease extends the promise, so that it outlasts a lease that has started by now.
func (c *Core) promiseLease(lease int64) {
	drift := lease / 7 // the leader's clock may run at 7/8 of the rate of this one
	c.promise.until = max(c.promise.until, c.now+lease+drift)
}

// mayElect reports whether the promise permits a vote for a candidate, which can be this member.
// The holder of a lease has given it up if it campaigns.
func (c *Core) mayElect(candidate uint64) bool {
	return c.now >= c.promise.until || candidate == c.promise.leader
}

// leaseDuration returns the duration of a read lease, which is a little shorter than the election
// timeout.
func (c *Core) leaseDuration() int64 {
	// Timers may fire one tick early, and the members' clock rates may differ by up to 1/8.
	return int64(c.options.ElectionTimeout - c.options.TickInterval - c.options.ElectionTimeout/8)
}

// wantsLease reports whether this leader should use a read lease.
func (c *Core) wantsLease() bool {
	// Use no read lease while the disk is stalled. A stall leads to a leadership transfer, during
	// which a lease is unsafe.
	return c.options.ReadLease && !c.lease.ended && !c.state.DiskStalled
}

func (c *Core) heartbeatHeader(m *raftpb.Message) raftHeader {
	l := &c.lease
	l.lastSent = c.now
	if ctx := m.GetContext(); len(ctx) == 8 {
		l.lastReadPosition = max(l.lastReadPosition, readPosition(ctx))
	}
	header := raftHeader{kind: wireHeartbeat, sentAt: uint64(c.now)}
	if c.wantsLease() {
		header.lease = uint64(c.leaseDuration())
	}
	return header
}

// heartbeatReceived grants the read lease that the leader requests in a heartbeat. It grants at
// most this member's own lease duration, because a restart assumes no longer promise.
func (c *Core) heartbeatReceived(m *raftpb.Message, header raftHeader) {
	p := &c.promise
	p.leader = m.GetFrom()
	p.term = m.GetTerm()
	p.response = raftHeader{kind: wireHeartbeatResp, sentAt: header.sentAt}
	if header.lease == 0 || !c.options.ReadLease {
		return
	}
	granted := min(header.lease, uint64(c.leaseDuration()))
	c.promiseLease(int64(granted))
	// The leader adds the requested duration to sentAt, so an earlier time states a shorter grant.
	refused := header.lease - granted
	p.response.sentAt -= min(refused, header.sentAt)
	p.response.promised = true
}

func (c *Core) heartbeatRespHeader(m *raftpb.Message) raftHeader {
	if m.GetTo() == c.promise.leader && m.GetTerm() == c.promise.term {
		return c.promise.response
	}
	return raftHeader{kind: wireHeartbeatResp}
}

// heartbeatRespReceived records the promise of a follower to respect the read lease of this leader.
func (c *Core) heartbeatRespReceived(m *raftpb.Message, header raftHeader) {
	l := &c.lease
	sentAt := int64(header.sentAt)
	answersOwnHeartbeat := c.leadsTerm(m.GetTerm()) && sentAt <= l.lastSent
	if !header.promised || !answersOwnHeartbeat {
		return
	}
	if l.acks == nil {
		l.acks = make(map[uint64]int64)
	}
	l.acks[m.GetFrom()] = max(l.acks[m.GetFrom()], sentAt)
}

func (c *Core) updateLease() {
	c.state.LeaseUntil = 0
	mayServeReads := c.isLeader() && c.state.TermCommitted
	if !mayServeReads || !c.wantsLease() {
		return
	}
	if start := int64(c.conf.voters.CommittedIndex(leaseAcks{c})); start > 0 {
		c.state.LeaseUntil = min(start, c.now) + c.leaseDuration()
	}
}

// leaseAcks implements quorum.AckedIndexer, but returns times instead of log indexes. The quorum
// computation of raft then finds the latest time that a quorum has acknowledged. The read lease
// starts at that time.
type leaseAcks struct{ c *Core }

func (a leaseAcks) AckedIndex(id uint64) (quorum.Index, bool) {
	if id == a.c.id {
		return quorum.Index(a.c.now), true
	}
	at, ok := a.c.lease.acks[id]
	return quorum.Index(at), ok
}
