package autopilot

import (
	"cmp"
	"slices"
	"time"

	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

// View is the state of the cluster from the leader's point of view. It is the only
// input of [Decide]. The rules of Decide use these states of a member:
//
//   - In contact: the leader has received a message from it within ContactTimeout.
//   - Out of contact: the leader has received none for twice that time.
//   - Working: it is in contact, and has no [replica.Fault], such as a full disk.
//   - Steady: it has worked for ten times ContactTimeout, or for DeadAfter if that is shorter; see
//     [Contacts].
//   - Dead: it has been silent for DeadAfter, and at least for twice ContactTimeout. A voter is
//     also dead if it has had a fault for that time.
type View struct {
	// Term is the current term. Self is the ID of the leader.
	Term kv.Term
	Self kv.MemberID
	// Enabled is true if the autopilot is on. If it is off, Decide returns no action.
	Enabled bool
	// TargetVoters is the desired number of voters, which is always an odd number.
	TargetVoters int
	// ContactTimeout is the time without a message after which a member is no longer in
	// contact with the leader. It is equal to the election timeout.
	ContactTimeout time.Duration
	// DeadAfter is the time after which a silent member, or a voter that does not work, counts as
	// dead.
	DeadAfter time.Duration
	// RemoveAfter is the time without a message after which a dead learner is removed.
	RemoveAfter time.Duration
	// LeaderZone is the zone in which the leader should be, or empty.
	LeaderZone string
	// LastPromoted is the ID of the most recently promoted voter, or 0. The autopilot prefers to
	// demote other voters, because an operator may have just promoted this one.
	LastPromoted kv.MemberID
	// ChangePending means that an earlier membership change is still in progress.
	ChangePending bool
	// Unsettled is true if the last membership change is not complete, or if a healthy voter has
	// not applied that change yet.
	Unsettled bool
	Members   []Member
}

// Member is a member of the cluster.
type Member struct {
	kv.Member
	// SilentFor is the time since the leader last received a message from the member.
	// See [replica.Peer.SilentFor] for a new leader. It is 0 for the leader itself.
	SilentFor time.Duration
	// These fields are the same as in [replica.Peer].
	Fault                replica.Fault
	FailedFor, AbsentFor time.Duration
	Departure            replica.Departure
	Standing             replica.Standing
	// CaughtUp means that the member keeps up ([replica.Peer.CaughtUp]) and has no fault.
	CaughtUp bool
	// Lag is the number of committed entries that the member has not acknowledged.
	Lag uint64
	// RoundTrip is the round-trip time from the leader, or 0 if it is unknown.
	RoundTrip time.Duration
	// Steady means that the member has worked without interruption for some time; see [Contacts].
	Steady bool
	// CannotLead means that the member should not become the leader, because it has a problem such
	// as a slow disk.
	CannotLead bool
	// Unfit says why this learner cannot be promoted even if its log is up to date, or is empty. If
	// Unfit is set, CaughtUp is false.
	Unfit string
}

// NewView returns the leader's [View] of the cluster, which is the input for the autopilot's
// decisions. It does not set the round-trip times.
func NewView(m *machine.Machine, peers *replica.Peers, electionTimeout time.Duration) View {
	v := View{
		Term: kv.Term(peers.Term), Self: kv.MemberID(peers.Self.ID), ContactTimeout: electionTimeout,
		ChangePending: peers.ChangePending, Unsettled: !peers.Settled,
	}
	v.ReadSettings(m)
	inRaft := map[kv.MemberID]replica.Peer{v.Self: peers.Self}
	for _, p := range peers.List {
		inRaft[kv.MemberID(p.ID)] = p
	}
	members := m.Members()
	for _, entry := range members {
		p, ok := inRaft[entry.ID]
		if !ok || len(inRaft) != len(members) { // Raft has not applied the change of the member list yet
			v.ChangePending = true
		}
		member := Member{
			Member: entry, SilentFor: p.SilentFor, AbsentFor: p.AbsentFor, Fault: p.Fault, FailedFor: p.FailedFor, Departure: p.Departure,
			Lag: p.Lag, CannotLead: !p.CanLead, Standing: p.Standing,
		}
		if entry.Learner {
			member.Unfit = whyUnfit(&p, inRaft)
		}
		member.CaughtUp = p.CaughtUp && p.Fault == replica.NoFault && member.Unfit == ""
		v.Members = append(v.Members, member)
	}
	return v
}

// whyUnfit returns why the learner cannot become a voter, or "". The map contains every member of
// the Raft configuration.
func whyUnfit(learner *replica.Peer, all map[kv.MemberID]replica.Peer) string {
	stays := func(id uint64) bool { return all[kv.MemberID(id)].Departure == replica.Staying }
	switch {
	case learner.Fault != replica.NoFault && learner.Fault != replica.FaultLog:
		return "it " + learner.Fault.String()
	case learner.Departure != replica.Staying:
		return "it stops"
	case slices.ContainsFunc(learner.Unlinked, stays): // it needs no link to a voter that stops
		return "it cannot reach all voters"
	}
	return ""
}

// ReadSettings copies the autopilot's settings from the replicated state m to v. It does not set
// v.Members.
func (v *View) ReadSettings(m *machine.Machine) {
	s := m.Settings()
	v.Enabled = s.Autopilot
	v.TargetVoters = m.VoterTarget()
	v.DeadAfter = s.DeadAfter
	v.LeaderZone = s.LeaderZone
	v.RemoveAfter = cmp.Or(s.RemoveAfter, machine.DefaultRemoveAfter)
	v.LastPromoted = m.LastPromoted()
}

// Changes converts the action to the membership changes that must be proposed to the state machine
// m.
func (a *Action) Changes(m *machine.Machine) (changes []machine.MemberChange) {
	for _, id := range a.Promote {
		changes = append(changes, machine.MemberChange{Op: machine.PromoteMember, Member: kv.Member{ID: id}})
	}
	for _, id := range a.Demote {
		changes = append(changes, machine.MemberChange{Op: machine.DemoteMember, Member: kv.Member{ID: id}})
	}
	for _, id := range a.Remove {
		change := m.AbsentRemoval(id)
		if a.Superseded {
			change.Op = machine.RemoveMember
		}
		changes = append(changes, change)
	}
	return changes
}
