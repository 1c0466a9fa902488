package doctor

import (
	"slices"
	"strings"

	"github.com/concord-kv/concord/kv"
)

// findingsOf returns the problems in the status of the cluster, with more detail than it has room
// for.
func (d *Doctor) findingsOf(o *kv.Overview) []kv.Finding {
	found := o.Findings()
	for i := range found {
		refineAdvice(&found[i])
		explainUnstarted(&found[i], o)
	}
	if s := d.server.Load(); s != nil {
		found = append(found, s.Cluster(o)...)
	}
	return found
}

func refineAdvice(f *kv.Finding) {
	switch {
	case f.Kind == "member_fault" && strings.HasSuffix(f.Problem, " the leader"): // a member reports the faults of its disk itself
		f.Problem += ", and reports no fault of its disk"
		f.Next = "check the link of " + f.Subject + " for lost packets and congestion"
	case f.Kind == "link" && f.Subject == "":
		f.Next += ", and their routes ('ip route get')"
	case f.Kind == "no_report" && strings.Contains(f.Problem, "dial tcp"):
		f.Next = "if this address is wrong, correct --peer-advertise of " + f.Subject + "; otherwise " + f.Next
	case f.Kind == "memory":
		f.Next += "; 'concord du' shows the largest prefixes, and 'concord doctor --keys' the writers"
	case f.Kind == "other_secret" && strings.Contains(f.Next, "concord join"):
		f.Next += "; if 'concord init' has made it a second cluster, save its data and move its directory away before the join"
	}
}

// explainUnstarted completes a finding about a member that was added, but has never published its
// version. Its address is unconfirmed.
func explainUnstarted(f *kv.Finding, o *kv.Overview) {
	if f.Kind != "learner" && f.Kind != "member_down" {
		return
	}
	for _, m := range o.Members {
		hasRun := m.Version != "" || len(m.ClientAddrs) > 0 || m.Up() || m.Connected || m.Failure != ""
		if m.Label() == f.Subject && !hasRun {
			f.Problem += "; it was added, but has never completed a start"
			f.Next += "; if its address is wrong, remove " + f.Subject + ", and add it again"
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
	return []kv.Finding{kv.NewFinding("zones", "", summary, next)}
}

func leaderZoneFindings(o *kv.Overview, zone string) []kv.Finding {
	votesInZone := func(m kv.MemberOverview) bool { return !m.Learner && m.Zone == zone }
	if zone == "" || slices.ContainsFunc(o.Members, votesInZone) {
		return nil
	}
	const next = "correct the setting zone of the members, or --leader-zone of the autopilot"
	return []kv.Finding{kv.NewFinding("zones", zone, "no voter is in the leader zone "+zone, next)}
}
