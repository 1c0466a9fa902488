package kv

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// MaxZoneBytes is the maximum length of the name of a zone. It equals the limit for a label of
// Kubernetes.
const MaxZoneBytes = 63

// CheckZone returns an error with the code [InvalidArgument] unless name is a valid zone or empty.
func CheckZone(name string) error {
	const allowed = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_."
	if len(name) > MaxZoneBytes || strings.Trim(name, allowed) != "" || strings.HasPrefix(name, "-") {
		return Errorf(InvalidArgument,
			"invalid zone %.80q: use at most %d letters, digits, dashes, dots and underscores, and no dash at the start", name, MaxZoneBytes)
	}
	return nil
}

// Zone describes the members that fail together.
type Zone struct {
	// Name is empty for the members without a zone. They count as one zone.
	Name string
	// Voters is the number of voters in the zone, and Up the number of these that are up. Spares is
	// the number of learners that the autopilot may promote.
	Voters, Up, Spares int
	// Critical is true if the cluster has a majority now, but would lose it without this zone.
	Critical bool
}

// ZonesOf returns the zones of the members, sorted by name, or nil if no member has a zone. The
// callback must report whether the member at an index is healthy enough to count towards the
// majority.
func ZonesOf(members []Member, up func(index int) bool) (zones []Zone) {
	if !slices.ContainsFunc(members, func(m Member) bool { return m.Zone != "" }) {
		return nil
	}
	voters, votersUp := 0, 0
	for i, m := range members {
		at, found := slices.BinarySearchFunc(zones, m.Zone, func(z Zone, name string) int { return cmp.Compare(z.Name, name) })
		if !found {
			zones = slices.Insert(zones, at, Zone{Name: m.Zone})
		}
		switch z := &zones[at]; {
		case !m.Learner:
			z.Voters, voters = z.Voters+1, voters+1
			if up(i) {
				z.Up, votersUp = z.Up+1, votersUp+1
			}
		case !m.NeverVote && !m.Demoted:
			z.Spares++
		}
	}
	for i := range zones {
		zones[i].Critical = votersUp > voters/2 && votersUp-zones[i].Up <= voters/2
	}
	return zones
}

// CurrentZone returns the zone of a member: the zone that it reports, or else the zone in the
// member list.
func (m *MemberOverview) CurrentZone() string {
	if m.Report != nil {
		return m.Report.Zone
	}
	return m.Zone
}

// Zones returns the zones of the members. The summary tells the operator whether the cluster
// survives the loss of a zone. Both results are empty if no member has a zone.
//
// The summary is also empty in three cases: the cluster serves no requests, its fault tolerance is
// unknown, or voters cannot reach each other.
func (o *Overview) Zones() (zones []Zone, summary string) {
	members := make([]Member, len(o.Members))
	for i := range o.Members {
		m := &o.Members[i]
		members[i] = m.Member
		members[i].Zone = m.CurrentZone()
	}
	zones = ZonesOf(members, func(i int) bool { return o.Members[i].votes() })
	if h := o.Health(); zones == nil || !h.Serving() || h.Unknown || h.Up <= h.Voters/2 || len(o.brokenLinks(false)) > 0 {
		return zones, ""
	}
	var critical []string
	for _, z := range zones {
		if z.Critical && z.Name == "" {
			critical = append(critical, "the members without a zone")
		} else if z.Critical {
			critical = append(critical, "zone "+z.Name)
		}
	}
	summary = "survives the loss of any one zone"
	if critical != nil {
		summary = fmt.Sprintf("the loss of %s would stop the cluster", join(critical, "or"))
	}
	return zones, summary
}
