package doctor

import (
	"slices"

	"github.com/concord-kv/concord/internal/diagnosis"
	"github.com/concord-kv/concord/internal/diagnosis/cause"
	"github.com/concord-kv/concord/internal/diagnosis/kinds"
	"github.com/concord-kv/concord/internal/diagnosis/released"
	"github.com/concord-kv/concord/kv"
)

// findingsOf returns the problems in the status of the cluster, with more detail than it has room
// for.
func (d *Doctor) findingsOf(o *kv.Overview) []kv.Finding {
	found := released.Read(o.Findings())
	for i := range found {
		d.explainLostLeader(&found[i])
		explainUnstarted(&found[i], o)
	}
	if s := d.server.Load(); s != nil {
		found = append(found, s.Cluster(o)...)
	}
	return found
}

// explainLostLeader marks the finding of a member that was started without its peers.
func (d *Doctor) explainLostLeader(f *kv.Finding) {
	lacksPeers := d.host.Transport == nil && f.Kind == kinds.Leader && f.Member == d.host.Name && len(d.host.Machine.Members()) > 1
	if lacksPeers {
		f.Cause = cause.NoPeers
	}
}

// explainUnstarted completes a finding about a member that was added, but has never published its
// version. Its address is unconfirmed.
func explainUnstarted(f *kv.Finding, o *kv.Overview) {
	if f.Kind != kinds.Learner && f.Kind != kinds.MemberDown {
		return
	}
	for _, m := range o.Members {
		hasRun := m.Version != "" || len(m.ClientAddrs) > 0 || m.Up() || m.Connected || m.Failure != ""
		if m.Label() == f.Subject && !hasRun {
			diagnosis.AddEvidence(f, "it was added, but has never completed a start")
			if f.Cause == "" || f.Cause == cause.Refused {
				diagnosis.Advise(f, "start "+f.Member+"; if its address is wrong, remove "+f.Member+", and add it again")
			}
		}
	}
}

// zoneFindings reports a placement in which one zone has too many voters. It can last for years, so
// the leader does not record it.
func zoneFindings(o *kv.Overview) []kv.Finding {
	zones, summary := o.Zones()
	h := o.Health()
	isComplete := h.Up == h.Voters && h.Voters >= 3 && len(zones) > 1
	if summary == "" || !isComplete || !slices.ContainsFunc(zones, func(z kv.Zone) bool { return z.Critical }) {
		return nil
	}
	const next = "if it must survive that, run members in three zones, and check their setting zone"
	return []kv.Finding{kv.NewFinding(kinds.Zones, "", summary, next)}
}

func leaderZoneFindings(o *kv.Overview, zone string) []kv.Finding {
	votesInZone := func(m kv.MemberOverview) bool { return !m.Learner && m.Zone == zone }
	if zone == "" || slices.ContainsFunc(o.Members, votesInZone) {
		return nil
	}
	const next = "correct the setting zone of the members, or --leader-zone of the autopilot"
	return []kv.Finding{kv.NewFinding(kinds.Zones, zone, "no voter is in the leader zone "+zone, next)}
}
