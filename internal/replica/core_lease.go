package replica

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

// leasePromise is a follower's promise not to vote during the leader's read lease.
type leasePromise struct {
	leader, term uint64 // of the last heartbeat
	sentAt       uint64 // of the last heartbeat; see raftHeader
	until        int64  // end of the promise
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

// heartbeatReceived grants the read lease that the leader requests in a heartbeat. Until the lease
// expires, this follower votes for no other member. The follower caps the lease at its own
// configured lease duration.
func (c *Core) heartbeatReceived(m *raftpb.Message, header raftHeader) {
	c.promise.leader = m.GetFrom()
	c.promise.term = m.GetTerm()
	c.promise.sentAt = header.sentAt
	if header.lease > 0 && c.options.ReadLease {
		c.promise.until = max(c.promise.until, c.now+min(int64(header.lease), c.leaseDuration()))
	}
}

func (c *Core) heartbeatRespHeader(m *raftpb.Message) raftHeader {
	header := raftHeader{kind: wireHeartbeatResp}
	if m.GetTo() == c.promise.leader && m.GetTerm() == c.promise.term {
		header.sentAt = c.promise.sentAt
		header.promised = c.options.ReadLease
	}
	return header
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

// updateLease computes the end of this leader's read lease, c.state.LeaseUntil.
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
