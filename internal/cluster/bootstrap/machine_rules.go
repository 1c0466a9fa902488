package bootstrap

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
)

// checkExistingCluster sets out.Err if the peers have formed a cluster without this process. It
// reports whether it is safe to end the bootstrap with that error now.
func (m *Machine) checkExistingCluster(out *Output) bool {
	for _, key := range slices.Sorted(maps.Keys(m.peers)) {
		o := m.peers[key]
		if !o.inPhase(Formed) {
			continue
		}
		p := o.status.Record.Proposal
		if m.rec.Proposal != nil && p.Cluster == m.rec.Proposal.Cluster {
			out.Err = nil
			return false // this process is a member of it
		}
		if m.rec.hasAbandoned(p) && o.status.Record.ID == p.Proposer {
			continue // the proposer is the only member of its cluster
		}
		exists := &ClusterExistsError{Name: o.name, Cluster: p.Cluster, Addrs: append(slices.Clone(o.status.PeerAddrs), p.memberAddrs()...)}
		// This process has promised to join another cluster. It must wait for the outcome, or it
		// could end up in two clusters.
		if m.rec.Phase == Promised {
			o.problem = fmt.Errorf("%w; this member already takes part in another attempt to form a cluster, and must wait until that attempt ends",
				exists)
			continue
		}
		out.Err = exists
	}
	// Do not end the bootstrap while this process's own proposal for a cluster is undecided. The
	// proposal could still succeed, and the process could end up in two clusters.
	return out.Err != nil && m.rec.Phase != Proposed
}

// promise accepts a proposed cluster that includes this process. If there are several such
// proposals, it accepts the one whose proposer has the lowest ID.
func (m *Machine) promise() bool {
	var best *Proposal
	for _, key := range slices.Sorted(maps.Keys(m.peers)) {
		o := m.peers[key]
		if !o.inPhase(Proposed) || !m.seenRecently(o) || m.nameConflict() {
			continue
		}
		p := o.status.Record.Proposal
		if best != nil && best.Proposer < p.Proposer {
			continue
		}
		if me := p.member(m.rec.ID); me == nil || m.rec.hasAbandoned(p) {
			continue // the proposer will notice it and withdraw
		}
		switch {
		case m.matchesSettings(p):
			best = p
		case m.names != nil:
			o.problem = fmt.Errorf("another process proposes a cluster of the members %q, but the member list of this member is %q; "+
				"use the same list on all members", p.memberNames(), m.names)
		default:
			o.problem = fmt.Errorf("another process proposes a cluster of the members %q, but with outdated addresses of this member; "+
				"the other process will repeat the proposal", p.memberNames())
		}
	}
	if best == nil {
		return false
	}
	m.rec.Phase = Promised
	m.rec.Proposal = best
	m.proposerSeenAt = m.now
	return true
}

// matchesSettings reports whether the proposed cluster p agrees with the settings of this process.
// Call it only if p lists this process as a member.
func (m *Machine) matchesSettings(p *Proposal) bool {
	me := p.member(m.rec.ID)
	if me.Placeholder || me.Name != m.settings.Name {
		return false
	}
	if m.names != nil {
		return slices.Equal(m.names, p.memberNames())
	}
	hasPlaceholder := slices.ContainsFunc(p.Members, func(x Member) bool { return x.Placeholder })
	return len(p.Members) == m.settings.Expect && !hasPlaceholder && slices.Equal(me.PeerAddrs, m.settings.Addrs)
}

// propose proposes a new cluster if enough processes are available as members. It does nothing if a
// process with a lower ID can also propose a cluster.
func (m *Machine) propose() bool {
	free := m.candidates()
	if !m.ready(len(free)+1) || m.nameConflict() {
		return false
	}
	for _, o := range m.peers { // any order: one match is enough
		if o.problem != nil || !m.seenRecently(o) {
			continue
		}
		canPropose := o.inPhase(Free) && o.status.Available >= m.required()
		if canPropose && o.status.Record.ID < m.rec.ID {
			return false // the process with the lower ID will propose
		}
	}
	if m.names == nil {
		free = free[:m.settings.Expect-1]
	}
	members := []Member{{ID: m.rec.ID, Name: m.settings.Name, PeerAddrs: m.settings.ownAddrs(), ClientAddrs: m.settings.ClientAddrs}}
	included := map[string]bool{m.settings.Name: true}
	history := m.settings.History
	level := m.settings.Level
	for _, s := range free {
		x := Member{ID: s.Record.ID, Name: s.Name, PeerAddrs: s.PeerAddrs, ClientAddrs: s.ClientAddrs}
		if m.names != nil {
			x.PeerAddrs = m.settings.Peers[s.Name]
		}
		included[s.Name] = true
		history = history && s.History
		level = min(level, s.Level)
		members = append(members, x)
	}
	for _, name := range m.names {
		if !included[name] {
			members = append(members, Member{ID: max(m.random(), 1), Name: name, PeerAddrs: m.settings.Peers[name], Placeholder: true})
		}
	}
	slices.SortFunc(members, func(a, b Member) int { return cmp.Compare(a.ID, b.ID) })
	p := &Proposal{Cluster: max(m.random(), 1), Proposer: m.rec.ID, Seq: m.rec.Seq + 1, Members: members, History: history, Level: level}
	m.rec.Phase = Proposed
	m.rec.Proposal = p
	m.proposedAt = m.now
	if len(members) == 1 {
		m.rec.Phase = Formed
	}
	return true
}

// seesFormerMember reports whether a peer is waiting to rejoin its old cluster. That cluster may
// only be stopped.
func (m *Machine) seesFormerMember() bool {
	for _, o := range m.peers { // any order: one match is enough
		if o.inPhase(Free) && o.status.WasMember && m.seenRecently(o) {
			return true
		}
	}
	return false
}

// ready reports whether this process can make a proposal now: enough processes are available,
// and it has waited long enough for additional ones.
func (m *Machine) ready(available int) bool {
	if m.names == nil {
		return available >= m.settings.Expect && m.now-max(m.startedAt, m.mayExistAt) >= m.settings.Search
	}
	for _, o := range m.peers { // any order: one match is enough
		if o.problem != nil && m.seenRecently(o) {
			return false // the operator must resolve the problem first
		}
	}
	allAvailable := available == len(m.names)
	majorityHasWaited := m.enough && m.now-m.enoughSince >= m.settings.Stragglers
	return allAvailable || majorityHasWaited
}

// resolvePromise checks whether the cluster that this process has promised to join was formed or
// has failed. It returns false while the outcome is unknown.
func (m *Machine) resolvePromise() bool {
	p := m.rec.Proposal
	for _, o := range m.peers { // any order: one match is enough
		if m.provesSuccess(o, p) {
			m.rec.Phase = Formed
			return true
		}
	}
	for _, o := range m.peers { // any order: one match is enough
		if m.provesFailure(o, p) {
			m.becomeFree()
			return true
		}
	}
	if m.abandonedByAll(p) {
		m.becomeFree()
		return true
	}
	// Keep waiting for the proposed cluster, without a timeout. It may already exist, so giving up
	// could put this process into two clusters.
	m.reportLostProposer(p)
	return false
}

// becomeFree returns this process to the phase Free: it drops the proposal that it has accepted or
// made.
func (m *Machine) becomeFree() {
	m.rec.Phase = Free
	m.rec.Proposal = nil
}

// provesSuccess reports whether the last status message of the peer o proves that the cluster
// proposed in p was formed.
func (m *Machine) provesSuccess(o *peer, p *Proposal) bool {
	if o.status == nil || !o.status.Record.isFormedIn(p.Cluster) {
		return false
	}
	// If this process has abandoned the proposal, ignore the proposer's report that the cluster was
	// formed. All other members may have abandoned the proposal too, leaving the proposer alone in
	// its cluster.
	ignored := m.rec.hasAbandoned(p) && o.status.Record.ID == p.Proposer
	return !ignored
}

// provesFailure reports whether the last status message from the process o shows that the proposed
// cluster p can never be formed.
func (m *Machine) provesFailure(o *peer, p *Proposal) bool {
	if o.status == nil {
		return false
	}
	r := &o.status.Record
	if m.names != nil && r.Phase == Formed && slices.Equal(r.Proposal.memberNames(), m.names) {
		// The proposal p cannot succeed, because a majority of the configured member list has
		// already formed another cluster.
		return true
	}
	proposerHasWithdrawn := r.ID == p.Proposer && r.newerThan(p.Seq) && !r.Proposal.equal(p)
	return proposerHasWithdrawn
}

// reportLostProposer records a problem for the operator if the process that proposed the cluster p
// has lost its data or does not respond.
func (m *Machine) reportLostProposer(p *Proposal) {
	const nextStep = "If its data directory is permanently lost, restart this member with a new data directory: it has no data yet"
	x := p.member(p.Proposer)
	o := m.findMember(x)
	silent := o == nil || !m.reachable(o)
	switch {
	case o != nil && o.status != nil && o.status.Record.ID != x.ID:
		o.problem = fmt.Errorf("the other process has lost its data and now has the member ID %x, "+
			"but this member has promised to form a cluster with its earlier member ID %x. %s", o.status.Record.ID, x.ID, nextStep)
	case silent && m.now-m.startedAt > m.settings.Lost:
		o = m.peer(m.key(x.ID, x.Name), x.Name)
		if o != nil {
			o.problem = fmt.Errorf("the other process does not respond, and this member has promised to form a cluster with it: "+
				"start the other process again at %q. %s", x.PeerAddrs, nextStep)
		}
	}
}

// resolveProposal decides the result of the proposal that this process has made. If all members
// have accepted the proposal, the cluster is formed. If the proposal can no longer succeed,
// resolveProposal withdraws it.
func (m *Machine) resolveProposal(out *Output) bool {
	p := m.rec.Proposal
	pending := 0
	failed := out.Err != nil || !m.ownProposalValid(p)
	for i := range p.Members {
		x := &p.Members[i]
		if x.ID == m.rec.ID || x.Placeholder {
			continue
		}
		switch m.voteOf(p, x) {
		case voteNo:
			failed = true
		case votePending:
			pending++
		}
	}
	switch {
	case failed:
		m.becomeFree()
	case pending == 0 && !m.mayExist:
		m.rec.Phase = Formed
	default:
		return false
	}
	return true
}

// ownProposalValid reports whether the cluster p, which this process has proposed, matches the
// current settings. The process may have restarted with other settings since it made the proposal.
func (m *Machine) ownProposalValid(p *Proposal) bool {
	if !m.matchesSettings(p) {
		return false
	}
	hasOtherAddrs := func(x Member) bool { return !slices.Equal(x.PeerAddrs, m.settings.Peers[x.Name]) }
	return m.names == nil || !slices.ContainsFunc(p.Members, hasOtherAddrs)
}

// vote is the reaction of a member to a proposal: accepted, rejected or not known yet.
type vote int

const (
	votePending vote = iota
	voteYes
	voteNo
)

// voteOf returns a member's vote on the new cluster that this process has proposed.
func (m *Machine) voteOf(p *Proposal, x *Member) vote {
	o := m.findMember(x)
	timedOut := m.now-m.proposedAt > m.settings.Lost
	if o == nil || o.status == nil {
		if timedOut {
			return voteNo
		}
		return votePending
	}
	switch r := o.status.Record; {
	case r.ID != x.ID || o.status.Joins != 0: // replaced, or joining another cluster
		return voteNo
	case r.hasAbandoned(p):
		return voteNo
	case r.Phase == Promised && r.Proposal.equal(p):
		return voteYes
	case r.Proposal != nil && r.Proposal.Proposer < m.rec.ID && r.Phase != Formed: // the proposer with the lower ID has priority
		return voteNo
	case timedOut && r.Phase != Free: // bound to a lost proposer
		return voteNo
	case timedOut && !m.reachable(o):
		return voteNo
	case m.names == nil && !slices.Equal(o.status.PeerAddrs, x.PeerAddrs): // its addresses have changed
		return voteNo
	}
	return votePending
}
