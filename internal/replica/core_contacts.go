package replica

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/tracker"
)

// Peers is the state of the other members, as known to the leader.
type Peers struct {
	// Term is the term of this leader. It is 0 if this member is not the leader, has not applied an
	// entry of its term, or has a stalled disk. If Term is 0, the other fields are empty.
	Term uint64
	// ChangePending means that no configuration change can be proposed now, because
	// another change or a leadership transfer is in progress.
	ChangePending bool
	// Settled means that the last configuration change is complete, and that all working voters have applied it.
	Settled bool
	// Tolerance is the number of voters that can stop, whichever they are, so that the others still commit entries.
	// It is -1 if this leader cannot commit.
	Tolerance int
	// Self describes the leader. List contains the other members, ordered by ID.
	Self Peer
	List []Peer
}

// Peer is the state of another member, as known to the leader.
type Peer struct {
	ID uint64
	// SilentFor is the time since the last message from the member. Pauses of this
	// process and the time before this member became leader do not count.
	SilentFor time.Duration
	// Lag is the number of committed entries that the member has not acknowledged.
	Lag uint64
	// CaughtUp means that the member would not delay commits if it were a voter.
	CaughtUp bool
	// Fault is NoFault if the member works. FailedFor is the time since it last worked for this leader.
	Fault     Fault
	FailedFor time.Duration
	// AbsentFor is the time since any member has heard the member, also before this leader's term, or 0 if it is unknown.
	AbsentFor time.Duration
	Departure Departure
	// Unlinked contains the working voters to which this working member has no link.
	Unlinked []uint64
	// CanLead means that the member would be as good a leader as this one.
	CanLead  bool
	Standing Standing
}

// Peers returns the state of the other members after the last Step.
func (c *Core) Peers() (p Peers) {
	if c.state.LeaderSince == 0 || c.state.DiskStalled {
		return p
	}
	p = Peers{Term: c.state.Term, ChangePending: c.changePending(), Settled: c.state.Complete >= c.conf.index, Tolerance: c.tolerance()}
	working := filter(c.conf.state.GetVoters(), func(id uint64) bool { return c.faultOf(id) == NoFault })
	c.node.WithProgress(func(id uint64, _ raft.ProgressType, pr tracker.Progress) {
		peer, h := Peer{ID: id, Fault: c.faultOf(id), Departure: c.departureOf(id)}, c.peer(id)
		if id == c.id {
			p.Self = peer
			return
		}
		peer.SilentFor, peer.Lag, peer.CaughtUp = c.silentFor(id), c.state.Commit-min(pr.Match, c.state.Commit), c.isCaughtUp(id, &pr)
		if !pr.IsLearner {
			peer.Standing = c.standing(id, &pr)
		}
		if h.report.member != 0 {
			peer.AbsentFor = time.Duration(c.runTime() - h.report.at)
		}
		if peer.Fault == NoFault {
			peer.Unlinked, peer.CanLead = filter(working, func(v uint64) bool { return !c.linked(id, v) }), c.mayFollowAsLeader(id)
			p.Settled = p.Settled && (pr.IsLearner || h.applied >= c.conf.index || c.isOlderProgram(id))
		} else {
			peer.FailedFor = time.Duration(c.runTime() - max(h.workedAt, c.contacts.leaderSince))
		}
		p.List = append(p.List, peer)
	})
	slices.SortFunc(p.List, func(a, b Peer) int { return cmp.Compare(a.ID, b.ID) })
	return p
}

// contacts records when the last message from each member arrived. It uses the clock Core.runTime,
// which stops while this process is paused. Otherwise, all members would seem unreachable after a
// pause.
type contacts struct {
	paused      int64 // total time in which the process was paused
	leaderSince int64 // when this member became leader, in run time
	last        map[uint64]contact
}

// contact is the arrival time of a message on two clocks. The clock of the field runTime stops
// while the process is paused. The clock of the field time continues.
type contact struct{ runTime, time int64 }

// maxContacts limits the number of senders whose last message time is recorded. The limit is
// necessary because processes that are not members can also connect and send messages.
const maxContacts = 1 << 12

// runTime returns the time on a clock that stops while the process is paused.
func (c *Core) runTime() int64 { return c.now - c.contacts.paused }

func (c *Core) recordContact(id uint64) {
	if c.contacts.last == nil {
		c.contacts.last = map[uint64]contact{}
	}
	if len(c.contacts.last) < maxContacts {
		c.contacts.last[id] = contact{c.runTime(), c.now}
	}
}

// silentFor returns the time since the last message from a member. Before this member became
// leader, the others sent their messages to the previous leader, so an older time has no meaning.
// The result is therefore limited to the time since this member became leader, or to the election
// timeout if that is longer.
func (c *Core) silentFor(id uint64) time.Duration {
	now, silent := c.runTime(), int64(math.MaxInt64)
	if last, ok := c.contacts.last[id]; ok {
		silent = now - last.runTime
	}
	return time.Duration(min(silent, max(now-c.contacts.leaderSince, int64(c.options.ElectionTimeout))))
}

// updateContacts makes c.contacts match the Raft configuration. A new member is recorded as if its
// last message had arrived one election timeout ago.
func (c *Core) updateContacts() {
	old, timeout := c.contacts.last, int64(c.options.ElectionTimeout)
	c.contacts.last = map[uint64]contact{}
	for _, id := range c.conf.members {
		last, ok := old[id]
		if !ok {
			last = contact{c.runTime() - timeout, c.now - timeout}
			c.peer(id).workedAt = c.runTime()
		}
		c.contacts.last[id] = last
	}
	c.reportSoon()
	maps.DeleteFunc(c.health.peers, func(id uint64, _ *peerHealth) bool {
		_, isMember := c.contacts.last[id]
		return !isMember
	})
}

// isCaughtUp reports whether a learner lacks at most maxLag committed entries and has sent a
// message within the last election timeout. The age of that message includes any time in which this
// process was paused, because the learner may have stopped during the pause.
func (c *Core) isCaughtUp(id uint64, pr *tracker.Progress) bool {
	const maxLag = 16
	last, ok := c.contacts.last[id]
	return ok && c.now-last.time < int64(c.options.ElectionTimeout) && pr.State == tracker.StateReplicate && pr.Match+maxLag >= c.state.Commit
}

func (c *Core) learnerReady(id uint64) (ready bool) {
	c.node.WithProgress(func(peer uint64, _ raft.ProgressType, pr tracker.Progress) {
		ready = ready || peer == id && c.isCaughtUp(id, &pr)
	})
	p := c.peer(id)
	declines := c.within(workLimit, p.noticeAt) && (p.notice.fault != NoFault || p.notice.departure != Staying)
	return ready && (!declines || c.options.UncheckedRemovals)
}
