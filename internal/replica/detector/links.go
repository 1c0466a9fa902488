package detector

import "slices"

// This file evaluates the links between the members. Two members have a link if large messages pass
// between them in both directions. A clique is a set of voters in which every pair has a link.
// Members do not relay entries or commands, so a client can write only through a member that has a
// link to the leader.

// reportOf returns the latest health report that a member has created. It returns nil if that
// report is missing or older than two election timeouts ([WorkLimit]).
func (d *Detector) reportOf(id uint64) *Report {
	if id == d.ID {
		return &d.self.report
	}
	if r := &d.peer(id).report; d.Within(WorkLimit, r.At) {
		return r
	}
	return nil
}

// Linked reports whether the members a and b can send large messages to each other.
func (d *Detector) Linked(a, b uint64) bool {
	if a == b {
		return true
	}
	return d.reportsReceipt(a, b) && d.reportsReceipt(b, a)
}

// reportsReceipt reports whether one member (receiver) has recently stated that it receives the
// probes and pings of another member (sender).
func (d *Detector) reportsReceipt(receiver, sender uint64) bool {
	r := d.reportOf(receiver)
	return r != nil && slices.Contains(r.ReceivesFrom, sender)
}

func filter(ids []uint64, keep func(uint64) bool) []uint64 {
	return slices.DeleteFunc(slices.Clone(ids), func(id uint64) bool { return !keep(id) })
}

// linkedTo filters a list of members, keeping those that can exchange large messages with the given
// member. A member counts as linked to itself.
func (d *Detector) linkedTo(id uint64, among []uint64) []uint64 {
	return filter(among, func(other uint64) bool { return d.Linked(id, other) })
}

// ReachesMajority reports whether this member can exchange large messages with a majority of the
// voters.
func (d *Detector) ReachesMajority() bool {
	voters := d.roster.Voters
	return len(d.linkedTo(d.ID, voters)) > len(voters)/2
}

// exactCliques is the maximum number of voters for which largestClique computes the exact result.
// With more voters, the result can be too low.
const exactCliques = 9

// largestClique returns the size of the largest group of voters that are all connected to each
// other. If len(ids) > exactCliques, the result can be too low.
func largestClique(ids []uint64, linked func(a, b uint64) bool) int {
	var worst uint64 // the voter with the fewest links
	neighbors := ids // of worst
	for _, id := range ids {
		n := filter(ids, func(other uint64) bool { return linked(id, other) })
		if len(n) < len(neighbors) {
			worst = id
			neighbors = n
		}
	}
	if len(neighbors) == len(ids) {
		return len(ids)
	}
	// The largest clique either excludes or includes the worst-connected voter. Try without that
	// voter first.
	size := largestClique(filter(ids, func(id uint64) bool { return id != worst }), linked)
	if len(neighbors) > size && len(ids) <= exactCliques {
		size = max(size, largestClique(neighbors, linked))
	}
	return size
}

// Margin returns how many more voters can fail before the majority is lost. It is negative if the
// majority is already lost. Only the leader can call it.
func (d *Detector) Margin(voters []uint64) int {
	return d.marginOf(voters, func(uint64) bool { return true })
}

// marginOf is like margin, but treats the voters that do not count as failed.
func (d *Detector) marginOf(voters []uint64, counts func(id uint64) bool) int {
	dependable := filter(voters, func(id uint64) bool { return counts(id) && d.Works(id) && d.DepartureOf(id) != Stopping })
	majority := len(voters)/2 + 1
	// Count only voters that can all exchange large messages with each other.
	return largestClique(dependable, d.Linked) - majority
}

// Tolerance returns how many more voters can fail before commits stop; see core.Peers.Tolerance. It
// returns -1 if they have already stopped, or if this member no longer applies entries
// (core.State.Stuck).
func (d *Detector) Tolerance(stuck bool) int {
	tolerance := len(d.roster.Members)
	storesEntries := func(id uint64) bool { return d.StoresInTime(id) && d.FaultOf(id) != FaultNoDirectory }
	// Joint consensus needs both the old and the new voters, so the weaker set decides.
	for _, voters := range [...][]uint64{d.roster.Voters, d.roster.OutgoingVoters} {
		if len(voters) == 0 {
			continue
		}
		majorityStores := len(filter(voters, storesEntries)) > len(voters)/2
		if stuck || !majorityStores {
			return -1
		}
		// Do not let tolerance drop below 0. A negative value would mean that the quorum is lost,
		// but a majority of the voters is still storing log entries.
		tolerance = min(tolerance, max(0, d.Margin(voters)))
		// A full voter stays paused only while a majority has room. Then it makes all members
		// reject puts; see Core.checkPause.
		if slices.ContainsFunc(voters, d.IsPaused) {
			tolerance = min(tolerance, max(0, d.marginOf(voters, d.ReportsRoom)))
		}
	}
	return tolerance
}

// Grade rates a voter as a possible leader, by its health and by which other voters it can reach.
// Higher is better.
//
// With up to seven voters, two leadership transfers are enough to get the best grade. The first
// goes to any voter in a fully connected majority, and that voter can always reach a best-graded
// one.
type Grade int64

const (
	GradeFailing          Grade = iota // it does not work, or has no links to a majority
	GradeReachesMajority               // it can commit entries
	GradeInMajorityClique              // it also belongs to a majority of healthy voters that are all linked to each other
	GradeReachesAll                    // it is linked to all members of every such majority, so their clients can write
)

// GradeOf rates how well a voter could lead, based on its health and its connections to the other
// voters. Only the leader may call it.
func (d *Detector) GradeOf(id uint64) Grade {
	if !d.Works(id) {
		return GradeFailing
	}
	if r := d.reportOf(id); r != nil && !r.Eligible {
		return GradeFailing
	}
	voters := d.roster.Voters
	faultless := filter(voters, d.reportsNoFault)
	inMajorityClique := func(v uint64) bool { return largestClique(d.linkedTo(v, faultless), d.Linked) > len(voters)/2 }
	leftOut := func(v uint64) bool { return !d.Linked(id, v) && inMajorityClique(v) }
	switch {
	case !slices.ContainsFunc(faultless, leftOut):
		return GradeReachesAll
	case inMajorityClique(id):
		return GradeInMajorityClique
	}
	return GradeReachesMajority
}

// reportsNoFault reports whether a member says that it is healthy. This can be true even if its
// connection to this member is broken.
func (d *Detector) reportsNoFault(id uint64) bool {
	r := d.reportOf(id)
	return r != nil && r.Fault == NoFault
}

// ReportsRoom reports whether a member says that it has the memory and disk space for more data.
func (d *Detector) ReportsRoom(id uint64) bool {
	r := d.reportOf(id)
	return r != nil && r.Room
}

// WouldKeepLeadership reports whether the voter with the given ID would be at least as good a
// leader as this member. After a leadership transfer, such a voter would not transfer the
// leadership back.
func (d *Detector) WouldKeepLeadership(id uint64) bool {
	if !d.roster.isVoter(id) || d.DepartureOf(id) != Staying {
		return false
	}
	return d.GradeOf(id) >= max(GradeReachesMajority, d.GradeOf(d.ID))
}
