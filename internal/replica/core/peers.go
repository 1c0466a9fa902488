package core

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/tracker"

	"github.com/concord-kv/concord/internal/replica/detector"
)

// Peers is the state of the other members, as known to the leader.
type Peers struct {
	// Term is the term of this leader. It is 0 if this member is not the leader, has not applied an
	// entry of its term, or has a stalled disk. If Term is 0, the other fields are empty.
	Term uint64
	// ChangePending means that no configuration change can be proposed now, because
	// another change or a leadership transfer is in progress.
	ChangePending bool
	// Settled means that the last configuration change is complete, and that all working voters
	// have applied it.
	Settled bool
	// Tolerance is the number of voters that can fail, in the worst case, while the others can
	// still commit entries. It is -1 if this leader cannot commit.
	Tolerance int
	// Self describes the leader. List contains the other members, ordered by ID.
	Self Peer
	List []Peer
}

// Peer is the state of another member, as known to the leader.
type Peer struct {
	ID uint64
	// SilentFor is how long the leader has not heard from the peer, not counting time in which the
	// leader was suspended. It is capped at the time since the leader's election or at one election
	// timeout, whichever is longer.
	SilentFor time.Duration
	// Lag is the number of committed entries that the member has not acknowledged.
	Lag uint64
	// CaughtUp means that the member stores the committed entries in time; see
	// [detector.Detector.KeepsUp].
	CaughtUp bool
	// Fault is NoFault if the member works. FailedFor is the time since this leader last saw the
	// member work.
	Fault     detector.Fault
	FailedFor time.Duration
	// AbsentFor is the age of the member's latest health report, or 0 if none is known. The report
	// may have been relayed by another member, and may predate this leader's election.
	AbsentFor time.Duration
	Departure detector.Departure
	// Unlinked lists the healthy voters with which this peer cannot exchange large messages. It is
	// filled in only if Peer.Fault is NoFault.
	Unlinked []uint64
	// CanLead means that the member would be at least as good a leader as the current leader.
	CanLead  bool
	Standing Standing
}

// Peers returns the state of the other members after the last Step.
func (c *Core) Peers() (p Peers) {
	if c.state.LeaderSince == 0 || c.state.DiskStalled {
		return p
	}
	d := c.detector
	p = Peers{
		Term:          c.state.Term,
		ChangePending: c.changePending(),
		Settled:       c.state.Complete >= c.conf.index,
		Tolerance:     d.Tolerance(c.state.Stuck),
	}
	workingVoters := filter(c.conf.state.GetVoters(), d.Works)
	c.node.WithProgress(func(id uint64, _ raft.ProgressType, pr tracker.Progress) {
		if id == c.id {
			p.Self = Peer{ID: id, Fault: d.FaultOf(id), Departure: d.DepartureOf(id)}
			return
		}
		peer := c.describePeer(id, &pr, workingVoters)
		isWorkingVoter := peer.Fault == detector.NoFault && !pr.IsLearner
		hasConfiguration := d.AppliedBy(id) >= c.conf.index
		if isWorkingVoter && !hasConfiguration {
			p.Settled = false
		}
		p.List = append(p.List, peer)
	})
	slices.SortFunc(p.List, func(a, b Peer) int { return cmp.Compare(a.ID, b.ID) })
	return p
}

func (c *Core) describePeer(id uint64, pr *tracker.Progress, workingVoters []uint64) Peer {
	d := c.detector
	peer := Peer{
		ID:        id,
		SilentFor: d.SilentFor(id),
		Lag:       c.state.Commit - min(pr.Match, c.state.Commit),
		CaughtUp:  d.KeepsUp(id),
		Fault:     d.FaultOf(id),
		AbsentFor: d.AbsentFor(id),
		Departure: d.DepartureOf(id),
	}
	if !pr.IsLearner {
		peer.Standing = c.standing(id, pr)
	}
	if peer.Fault != detector.NoFault {
		peer.FailedFor = d.FailedFor(id)
		return peer
	}
	peer.Unlinked = filter(workingVoters, func(voter uint64) bool { return !d.Linked(id, voter) })
	peer.CanLead = d.WouldKeepLeadership(id)
	return peer
}

// learnerReady reports whether a learner may become a voter. A learner that lags, has a fault or is
// about to stop must not be promoted, because it would increase the size of the quorum without
// helping to commit entries.
func (c *Core) learnerReady(id uint64) bool {
	if !c.detector.KeepsUp(id) {
		return false
	}
	return c.options.UncheckedRemovals || !c.detector.DeclinesVote(id)
}

// peerState is what [Core] knows about another member. Data about the member's health is stored
// separately, in the failure detector.
type peerState struct {
	storedCommit uint64 // the commit index on its disk; only the leader knows it
	memory       peerMemory
}

// peer returns the state of another member, and creates it if necessary. To limit memory use, a new
// state is not stored in c.peers once the limit MaxPeers is reached.
func (c *Core) peer(id uint64) *peerState {
	if p := c.peers[id]; p != nil {
		return p
	}
	p := &peerState{memory: peerMemory{requestedAt: never}}
	if c.detector.Track(id) {
		c.peers[id] = p
	}
	return p
}

// updatePeers is called after a change of the Raft configuration. It passes the new member list to
// the failure detector, and removes all non-members from c.peers.
func (c *Core) updatePeers() {
	c.detector.SetRoster(c.conf.roster())
	maps.DeleteFunc(c.peers, func(id uint64, _ *peerState) bool { return !slices.Contains(c.conf.members, id) })
}
