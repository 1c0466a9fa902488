package simulator

import (
	"slices"

	"github.com/concord-kv/concord/internal/cluster/bootstrap"
)

// formedCluster describes a cluster for the checks.
type formedCluster struct {
	sim              *formation
	id               uint64
	proposal         *bootstrap.Proposal
	voters           map[uint64]string // names by member ID
	usedPlaceholders map[uint64]bool   // IDs of placeholders that a process has taken
	bootstrapped     int
}

func (s *formation) clusterByID(id uint64) *formedCluster {
	i := slices.IndexFunc(s.clusters, func(c *formedCluster) bool { return c.id == id })
	if i < 0 {
		return nil
	}
	return s.clusters[i]
}

func (s *formation) processByID(id uint64) *formationProcess {
	i := slices.IndexFunc(s.processes, func(p *formationProcess) bool { return p.record.ID == id })
	if i < 0 {
		return nil
	}
	return s.processes[i]
}

func belongsTo(r *bootstrap.Record, cluster uint64) bool {
	return r.Phase == bootstrap.Formed && r.Proposal.Cluster == cluster
}

// hasReachableQuorum reports whether a majority of the voters is running and connected to p.
func (c *formedCluster) hasReachableQuorum(p *formationProcess) bool {
	n := 0
	for id := range c.voters { // order is irrelevant
		q := c.sim.processByID(id)
		if q != nil && q != p && q.running() && belongsTo(&q.record, c.id) && !c.sim.cuts[p.number][q.number] && !c.sim.cuts[q.number][p.number] {
			n++
		}
	}
	return 2*n > len(c.voters)
}

// hasQuorum reports whether a majority of the voters still has its data.
func (c *formedCluster) hasQuorum() bool {
	n := 0
	for id := range c.voters { // order is irrelevant
		if q := c.sim.processByID(id); q != nil && belongsTo(&q.record, c.id) {
			n++
		}
	}
	return 2*n > len(c.voters)
}

// joinID returns the member ID with which a process joins the cluster. It prefers an unused ID that
// the cluster has reserved for the process's name.
func (c *formedCluster) joinID(p *formationProcess) uint64 {
	if !c.sim.settings.usePlaceholders {
		return p.record.ID
	}
	for _, m := range c.proposal.Members {
		if m.Placeholder && m.Name == p.name && !c.usedPlaceholders[m.ID] {
			return m.ID
		}
	}
	return p.record.ID
}
