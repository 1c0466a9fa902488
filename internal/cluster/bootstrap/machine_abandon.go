package bootstrap

import (
	"maps"
	"slices"
)

// If a proposer loses its disk after other processes have promised to it, its proposal
// has no known result. The remaining members end it in two steps.
//
// First, each member abandons the proposal durably. It then no longer promises to it, and
// ignores a statement of the proposer that the cluster was formed. Second, when all
// members except the proposer have abandoned the proposal, their promises end. Even if
// the proposer has formed the cluster, it is the only member and has no majority.
//
// If a member has changed to Formed before it could abandon the proposal, it never
// abandons it. The promises then remain valid, and the other members learn from this
// member that the cluster was formed.
//
// This is the quorum-based termination protocol of Skeen ("A Quorum-Based Commit
// Protocol", 1982). The quorum is all members except one.

// abandon withdraws this process for good from a stalled attempt to form a cluster. It reports
// whether it did so.
func (m *Machine) abandon() bool {
	if len(m.rec.Abandoned) >= maxAbandoned {
		return false
	}
	var proposal *Proposal
	// Abandon the proposal for a new cluster that this process has accepted, if its proposer has
	// been replaced by a new process.
	if own := m.rec.Proposal; m.rec.Phase == Promised && !m.rec.hasAbandoned(own) && m.proposerReplaced(own) {
		proposal = own
	}
	// Withdraw from a proposed cluster if another of its members has withdrawn.
	for _, key := range slices.Sorted(maps.Keys(m.peers)) {
		s := m.peers[key].status
		if s == nil || s.Record.Phase != Promised || !s.Record.hasAbandoned(s.Record.Proposal) {
			continue
		}
		if p := s.Record.Proposal; p.includes(m.rec.ID) && p.Proposer != m.rec.ID && !m.rec.hasAbandoned(p) {
			proposal = p
		}
	}
	if proposal == nil || m.knownFormed(proposal) {
		return false
	}
	m.rec.Abandoned = append(slices.Clone(m.rec.Abandoned), proposal.Cluster)
	return true
}

// proposerReplaced reports whether the process that proposed the new cluster p has stopped
// responding, and another process now responds under the same member name.
func (m *Machine) proposerReplaced(p *Proposal) bool {
	o := m.findMember(p.member(p.Proposer))
	if o == nil || o.status == nil {
		return false
	}
	isNewProcess := o.status.Record.ID != p.Proposer
	proposerIsSilent := o.respondedAt-m.proposerSeenAt > m.settings.Lost
	return isNewProcess && m.reachable(o) && proposerIsSilent
}

// knownFormed reports whether any peer says that the proposed cluster p has been formed.
func (m *Machine) knownFormed(p *Proposal) bool {
	for _, o := range m.peers { // any order: one match is enough
		if o.status != nil && o.status.Record.isFormedIn(p.Cluster) {
			return true
		}
	}
	return false
}

// abandonedByAll reports whether all members of the proposed cluster p have withdrawn from it or
// joined another cluster. The proposer does not count.
func (m *Machine) abandonedByAll(p *Proposal) bool {
	for i := range p.Members {
		x := &p.Members[i]
		if x.Placeholder || x.ID == p.Proposer {
			continue
		}
		if x.ID == m.rec.ID {
			if !m.rec.hasAbandoned(p) {
				return false
			}
			continue
		}
		o := m.findMember(x)
		if o == nil || o.status == nil || o.status.Record.ID != x.ID {
			return false
		}
		r := &o.status.Record
		inOtherCluster := r.Phase == Formed && !r.isFormedIn(p.Cluster)
		if !r.hasAbandoned(p) && !inOtherCluster {
			return false
		}
	}
	return true
}
