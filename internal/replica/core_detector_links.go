package replica

import "slices"

// This file evaluates the links between the members. A clique is a set of voters in which each has a link to each other.
// Members relay no entries or commands, so a client can write only through a member that has a link to the leader.

// isOlderProgram reports whether a member sends messages, but has sent no notice or report for workLimit. Programs before
// version 0.4.0 do that. Their links are assumed to work; otherwise they would all count as failed during an upgrade.
func (d *detector) isOlderProgram(id uint64) bool {
	p := d.peer(id)
	if id == d.id || !d.responds(id) {
		return false
	}
	lastEvidence := max(p.noticeAt, p.report.at)
	return d.contacts[id].at-lastEvidence >= d.timeouts(workLimit)
}

// reportOf returns the report of a member, or nil if there is none that is younger than workLimit.
func (d *detector) reportOf(id uint64) *report {
	if id == d.id {
		return &d.self.report
	}
	if r := &d.peer(id).report; d.within(workLimit, r.at) {
		return r
	}
	return nil
}

// linked reports whether large messages pass between two members in both directions.
func (d *detector) linked(a, b uint64) bool {
	if a == b {
		return true
	}
	if d.reportsReceipt(a, b) && d.reportsReceipt(b, a) {
		return true
	}
	return d.isOlderProgram(a) || d.isOlderProgram(b)
}

// reportsReceipt reports whether the report of receiver lists sender.
func (d *detector) reportsReceipt(receiver, sender uint64) bool {
	r := d.reportOf(receiver)
	return r != nil && slices.Contains(r.receivesFrom, sender)
}

func filter(ids []uint64, keep func(uint64) bool) []uint64 {
	return slices.DeleteFunc(slices.Clone(ids), func(id uint64) bool { return !keep(id) })
}

// linkedTo returns the members in among that have a link to the member id. That includes the member itself.
func (d *detector) linkedTo(id uint64, among []uint64) []uint64 {
	return filter(among, func(other uint64) bool { return d.linked(id, other) })
}

// reachesMajority reports whether this member has links to a majority of the voters.
func (d *detector) reachesMajority() bool {
	voters := d.roster.voters
	return len(d.linkedTo(d.id, voters)) > len(voters)/2
}

// exactCliques is the number of voters up to which largestClique is exact. Above it, the result can be too low.
const exactCliques = 9

// largestClique returns the size of the largest clique among ids. That clique either lacks the voter with the fewest
// links, or consists of neighbors of this voter.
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
	size := largestClique(filter(ids, func(id uint64) bool { return id != worst }), linked)
	if len(neighbors) > size && len(ids) <= exactCliques {
		size = max(size, largestClique(neighbors, linked))
	}
	return size
}

// margin returns by how many voters the largest clique of working voters exceeds a majority. A voter that has announced
// its stop does not count. The result is negative if no such clique is a majority. Only the leader can call it.
func (d *detector) margin(voters []uint64) int {
	dependable := filter(voters, func(id uint64) bool { return d.works(id) && d.departureOf(id) != Stopping })
	majority := len(voters)/2 + 1
	return largestClique(dependable, d.linked) - majority
}

// tolerance returns [Peers.Tolerance]. stuck is [State.Stuck]. In a joint configuration, the worse half decides.
func (d *detector) tolerance(stuck bool) int {
	tolerance := len(d.roster.members)
	storesEntries := func(id uint64) bool { return d.storesInTime(id) && d.faultOf(id) != FaultNoDirectory }
	for _, voters := range [...][]uint64{d.roster.voters, d.roster.outgoingVoters} {
		if len(voters) == 0 {
			continue
		}
		majorityStores := len(filter(voters, storesEntries)) > len(voters)/2
		if stuck || !majorityStores {
			return -1
		}
		// The margin can be negative although this leader commits. The status must not report a lost majority then.
		tolerance = min(tolerance, max(0, d.margin(voters)))
	}
	return tolerance
}

// grade says how well a voter would serve as the leader. A higher grade is better.
//
// Among up to seven voters, each member of a majority clique has a link to a voter with gradeReachesAll. The leadership
// therefore arrives there in at most two transfers.
type grade int64

const (
	gradeFailing          grade = iota // it does not work, or has no links to a majority
	gradeReachesMajority               // it can commit entries
	gradeInMajorityClique              // it also belongs to a clique of voters without a fault that is a majority
	gradeReachesAll                    // it has links to the members of all such cliques, so that clients can write through them
)

// gradeOf returns the grade of a voter. Only the leader can call it.
func (d *detector) gradeOf(id uint64) grade {
	if !d.works(id) {
		return gradeFailing
	}
	if r := d.reportOf(id); r != nil && !r.eligible {
		return gradeFailing
	}
	voters := d.roster.voters
	faultless := filter(voters, d.reportsNoFault)
	inMajorityClique := func(v uint64) bool { return largestClique(d.linkedTo(v, faultless), d.linked) > len(voters)/2 }
	leftOut := func(v uint64) bool { return !d.linked(id, v) && inMajorityClique(v) }
	switch {
	case !slices.ContainsFunc(faultless, leftOut):
		return gradeReachesAll
	case inMajorityClique(id):
		return gradeInMajorityClique
	}
	return gradeReachesMajority
}

// reportsNoFault reports whether a member finds no fault in itself. Unlike works, it needs no link to this member.
func (d *detector) reportsNoFault(id uint64) bool {
	if r := d.reportOf(id); r != nil && r.fault == NoFault {
		return true
	}
	return d.isOlderProgram(id)
}

// wouldKeepLeadership reports whether a voter is at least as good a leader as this one, and so would not pass the
// leadership back.
func (d *detector) wouldKeepLeadership(id uint64) bool {
	if !d.roster.isVoter(id) || d.departureOf(id) != Staying {
		return false
	}
	return d.gradeOf(id) >= max(gradeReachesMajority, d.gradeOf(d.id))
}
