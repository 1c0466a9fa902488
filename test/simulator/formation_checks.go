package simulator

import (
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/concord-kv/concord/internal/cluster/bootstrap"
)

// addMember adds a server to the cluster as a voter.
func (c *formedCluster) addMember(p *formationProcess) {
	place := slices.ContainsFunc(c.proposal.Members, func(m bootstrap.Member) bool { return m.Placeholder && m.ID == p.record.ID })
	if place && c.usedPlaceholders[p.record.ID] {
		violate("%v joins cluster %x with the ID of a placeholder that is already used", p, c.id)
	}
	if place {
		c.usedPlaceholders[p.record.ID] = true
	}
	// Remove any other voter with this server's name. It is either a placeholder, or the server's
	// old ID from before a disk loss.
	maps.DeleteFunc(c.voters, func(id uint64, name string) bool { return name == p.name && id != p.record.ID })
	c.voters[p.record.ID] = p.name
}

// checkRecord checks the bootstrap record that a process has just stored. This record is the
// durable state of the process while it forms or joins a cluster.
func (s *formation) checkRecord(p *formationProcess) {
	r := &p.record
	if err := r.Check(); err != nil {
		violate("%v stored an invalid record: %v", p, err)
	}
	s.checkPromise(p)
	if r.Phase != bootstrap.Formed {
		return
	}
	c := s.clusterByID(r.Proposal.Cluster)
	joined := r.Proposal.Seq == 0
	switch {
	case joined && c == nil:
		violate("%v has joined cluster %x, which does not exist", p, r.Proposal.Cluster)
	case c == nil && r.Proposal.Proposer != r.ID:
		violate("%v has formed a cluster before its proposer %x has", p, r.Proposal.Proposer)
	case c == nil:
		c = s.checkNewCluster(p)
		c.bootstrapped++
	case !joined && !reflect.DeepEqual(c.proposal, r.Proposal):
		violate("%v has formed %s, but other members have formed %s", p, describeProposal(r.Proposal), describeProposal(c.proposal))
	case !joined:
		c.bootstrapped++
	}
	s.checkSingleCluster()
}

// checkPromise checks that the server p, having promised to join a proposed cluster, does not back
// out when it is too late to do so.
func (s *formation) checkPromise(p *formationProcess) {
	old := p.previousRecord.Proposal
	if old == nil || p.record.Proposal != nil && p.record.Proposal.Cluster == old.Cluster {
		return
	}
	// A server must never leave a cluster that it has joined.
	if p.previousRecord.Phase == bootstrap.Formed && p.previousRecord.ID == p.record.ID {
		violate("%v leaves cluster %x", p, old.Cluster)
	}
	// The server p has withdrawn its promise to join a proposed cluster. Check that no server other
	// than the proposer is already a member of that cluster.
	for _, q := range s.processes {
		if q != p && s.settings.expect > 0 && belongsTo(&q.record, old.Cluster) && q.record.ID != old.Proposer {
			violate("%v drops its promise to cluster %x, but %v is a member", p, old.Cluster, q)
		}
	}
}

// checkNewCluster verifies a cluster that the process p has proposed and just formed. It then
// records the cluster in the simulation.
func (s *formation) checkNewCluster(p *formationProcess) *formedCluster {
	x := p.record.Proposal
	c := &formedCluster{sim: s, id: x.Cluster, proposal: x, voters: map[uint64]string{}, usedPlaceholders: map[uint64]bool{}}
	s.logf("%v forms %s", p, describeProposal(x))
	for _, m := range x.Members {
		c.voters[m.ID] = m.Name
		q := s.processByID(m.ID)
		if q == nil || q == p {
			continue
		}
		// Check whether the servers use a static peer list and one of them has lost its disk. In
		// that case, a server may abandon the proposed cluster and form another one.
		lost := s.settings.expect == 0 && s.identities > len(s.processes)
		// Check that q, an initial member of the new cluster, has promised to join it. If some
		// server has lost its disk, q may instead belong to another cluster by now.
		if r := &q.record; (r.Proposal == nil || r.Proposal.Cluster != c.id) && !(lost && r.Phase == bootstrap.Formed) {
			violate("%v forms cluster %x without a promise from %v: its phase is %q, with %s", p, c.id, q, r.Phase, describeProposal(r.Proposal))
		}
		if !q.sameSettings(p) {
			violate("%v forms cluster %x with %v, which has different settings", p, c.id, q)
		}
	}
	for _, d := range s.clusters {
		if s.processByID(d.proposal.Proposer) == nil {
			// Skip this earlier cluster, because the server that proposed it has lost its disk. The
			// remaining members may never have learned that the cluster was formed, so they are
			// allowed to join a new one.
			continue
		}
		for _, m := range x.Members {
			if slices.ContainsFunc(d.proposal.Members, func(n bootstrap.Member) bool { return n.ID == m.ID }) {
				violate("%x is an initial member of cluster %x and of cluster %x", m.ID, c.id, d.id)
			}
		}
	}
	s.clusters = append(s.clusters, c)
	if s.settings.maxDiskLosses > 0 && s.faultRand.chance(s.settings.loseProposerRate) {
		s.loop.after(s.latencyRand.exponential(5*s.settings.latency), func() { s.loseDisk(p) })
	}
	return c
}

func (p *formationProcess) sameSettings(q *formationProcess) bool {
	return p.settings.Expect == q.settings.Expect && p.settings.ClusterName == q.settings.ClusterName &&
		slices.Equal(slices.Sorted(maps.Keys(p.settings.Peers)), slices.Sorted(maps.Keys(q.settings.Peers)))
}

// checkSingleCluster reports a violation if two separate clusters were formed and each of them can
// have a quorum.
func (s *formation) checkSingleCluster() {
	if !s.settings.allowsOneCluster(s.identities) {
		return
	}
	if len(s.clusters) > 1 && s.identities == len(s.processes) {
		violate("%d clusters of %d processes: %s and %s", len(s.clusters), len(s.processes),
			describeProposal(s.clusters[0].proposal), describeProposal(s.clusters[1].proposal))
	}
	var held *formedCluster
	for _, c := range s.clusters {
		if held != nil && c.hasQuorum() && held.hasQuorum() {
			violate("clusters %x and %x both have a majority", held.id, c.id)
		}
		if c.hasQuorum() {
			held = c
		}
	}
}

// recordDuplicate records that a member has detected a second, separate cluster.
func (s *formation) recordDuplicate(p *formationProcess, r *bootstrap.DuplicateCluster) {
	if r.Cluster == r.Other || !belongsTo(&p.record, r.Cluster) || s.clusterByID(r.Other) == nil {
		violate("%v reports a duplicate cluster that does not exist: %v", p, r)
	}
	s.duplicates[[2]uint64{min(r.Cluster, r.Other), max(r.Cluster, r.Other)}] = true
	s.logf("%v reports cluster %x", p, r.Other)
}

// finished reports whether every simulated server has become a cluster member. If several clusters
// have formed, the members must also have detected each duplicate.
func (s *formation) finished() bool {
	for _, p := range s.processes {
		if !p.started || !p.running() || !p.memory.member {
			return false
		}
	}
	return s.duplicatesReported()
}

// duplicatesReported reports whether all duplicate clusters were noticed: for any two clusters,
// some member has reported that both exist. Clusters without members are ignored.
func (s *formation) duplicatesReported() bool {
	var peopled []uint64
	for _, c := range s.clusters {
		if slices.ContainsFunc(s.processes, func(p *formationProcess) bool { return belongsTo(&p.record, c.id) }) {
			peopled = append(peopled, c.id)
		}
	}
	for i, a := range peopled {
		for _, b := range peopled[i+1:] {
			if !s.duplicates[[2]uint64{min(a, b), max(a, b)}] {
				return false
			}
		}
	}
	return true
}

// checkFinalState checks each simulated server at the end of the run. The server must either be a
// cluster member, or report a problem that explains why it is not a member.
func (s *formation) checkFinalState() {
	if !s.duplicatesReported() {
		violate("no member has reported the duplicates among %d clusters", len(s.clusters))
	}
	if s.settings.allowsOneCluster(s.identities) && s.identities == len(s.processes) && !s.settings.misconfigured && len(s.clusters) != 1 {
		violate("%d clusters at the end: %s", len(s.clusters), s.describeProcesses())
	}
	for _, p := range s.processes {
		switch r := p.memory; {
		case r.member:
		case s.identities == len(s.processes) && !s.settings.misconfigured:
			violate("%v is not a member at the end: %s", p, s.describeProcesses())
		case s.isBlocked(p) && len(r.machine.Problems()) == 0:
			violate("%v waits for a process that has lost its disk, but reports no problem", p)
		case s.settings.misconfigured && r.joinError == nil && len(r.machine.Problems()) == 0:
			violate("%v waits, but reports no problem: %s", p, s.describeProcesses())
		}
	}
}

// isBlocked reports whether p has accepted a proposal for a new cluster from a server that then
// lost its disk.
func (s *formation) isBlocked(p *formationProcess) bool {
	return p.record.Phase == bootstrap.Promised && s.processByID(p.record.Proposal.Proposer) == nil
}

func (s *formation) result() FormationResult {
	r := FormationResult{
		Kind: s.options.Kind, Seed: s.options.Seed, Hash: s.trace.hash, Events: s.loop.executed, Settings: s.settings.String(),
		Clusters: len(s.clusters), Duplicates: len(s.duplicates), Duration: s.settings.duration,
	}
	for _, p := range s.processes {
		switch {
		case s.isBlocked(p):
			r.Blocked++
		case p.record.Phase == bootstrap.Formed && p.record.Proposal.Seq == 0:
			r.Joined++
		case p.record.Phase == bootstrap.Formed:
			r.Bootstrapped++
		}
	}
	return r
}

func (s *formation) describeProcesses() string {
	var b strings.Builder
	for _, p := range s.processes {
		fmt.Fprintf(&b, "\n  %v %q %s", p, p.record.Phase, describeProposal(p.record.Proposal))
		if r := p.memory; r != nil {
			fmt.Fprintf(&b, " error %v problems %v", r.joinError, r.machine.Problems())
		}
	}
	return b.String()
}

func describeProposal(p *bootstrap.Proposal) string {
	if p == nil {
		return "nothing"
	}
	var names []string
	for _, m := range p.Members {
		name := fmt.Sprintf("%s(%04x)", m.Name, m.ID&0xffff)
		if m.Placeholder {
			name += "?"
		}
		names = append(names, name)
	}
	slices.Sort(names)
	return fmt.Sprintf("cluster %x of %s, proposed by %04x", p.Cluster, strings.Join(names, " "), p.Proposer&0xffff)
}
