package replica

import "slices"

// This file evaluates the links between the members. Two members have a link if large messages pass between them in both directions. A
// clique is a set of voters in which every pair has a link. Members do not relay entries or commands, so a client can write only
// through a member that has a link to the leader.

// isOlderProgram reports whether a member seems to run a version of Concord before 0.4.0: it sends messages, but has sent no health
// notice or health report for two election timeouts ([workLimit]). The failure detector assumes that the connections of such members
// work, because otherwise these members would all count as failed during an upgrade.
func (d *detector) isOlderProgram(id uint64) bool {
	p := d.peer(id)
	if id == d.id || !d.responds(id) {
		return false
	}
	lastEvidence := max(p.noticeAt, p.report.at)
	return d.contacts[id].at-lastEvidence >= d.timeouts(workLimit)
}

// reportOf returns the latest health report that a member has created. It returns nil if that report is missing or older than two
// election timeouts ([workLimit]).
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

// reportsReceipt reports whether one member (receiver) has recently stated that it receives the test messages (probes and pings) of
// another member (sender).
func (d *detector) reportsReceipt(receiver, sender uint64) bool {
	r := d.reportOf(receiver)
	return r != nil && slices.Contains(r.receivesFrom, sender)
}

func filter(ids []uint64, keep func(uint64) bool) []uint64 {
	return slices.DeleteFunc(slices.Clone(ids), func(id uint64) bool { return !keep(id) })
}

// linkedTo returns the members in among that can exchange large messages with the member id. The result includes id itself if among
// contains it.
func (d *detector) linkedTo(id uint64, among []uint64) []uint64 {
	return filter(among, func(other uint64) bool { return d.linked(id, other) })
}

// reachesMajority reports whether this member can exchange large messages with a majority of the voters.
func (d *detector) reachesMajority() bool {
	voters := d.roster.voters
	return len(d.linkedTo(d.id, voters)) > len(voters)/2
}

// exactCliques is the maximum number of voters for which largestClique computes the exact result. With more voters, the result can be
// too low.
const exactCliques = 9

// largestClique returns the size of the largest subset of ids in which every two members are linked. It picks the voter with the
// fewest links, and recursively tries two cases: the subset excludes this voter, or it contains only voters that are linked to this
// voter.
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

// margin returns how many voters could fail before no majority remains. It counts only the largest set of working voters that can all
// exchange large messages with each other, without the voters that have announced that they will stop. The result is negative if this
// set is already smaller than a majority. Only the leader can call margin.
func (d *detector) margin(voters []uint64) int {
	dependable := filter(voters, func(id uint64) bool { return d.works(id) && d.departureOf(id) != Stopping })
	majority := len(voters)/2 + 1
	return largestClique(dependable, d.linked) - majority
}

// tolerance returns how many voters can fail while the others can still commit entries; see [Peers.Tolerance]. The argument stuck is
// [State.Stuck]. In a joint configuration, the result is the lower of the numbers for the previous and the new voters.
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
		// d.margin can be negative although this leader still commits entries. Use 0 in that case, because a negative tolerance would
		// wrongly report that the cluster has lost its majority.
		tolerance = min(tolerance, max(0, d.margin(voters)))
	}
	return tolerance
}

// grade says how well a voter would serve as the leader. A higher grade is better.
//
// Two voters are linked if they can exchange large messages. A majority clique is a majority of the voters in which every pair is linked.
// With up to seven voters, each member of such a clique is linked to a voter with the highest grade. A voter with the highest grade
// therefore becomes the leader after at most two leadership transfers.
type grade int64

const (
	gradeFailing          grade = iota // it does not work, or has no links to a majority
	gradeReachesMajority               // it can commit entries
	gradeInMajorityClique              // it also belongs to a majority of healthy voters that are all linked to each other
	gradeReachesAll                    // it is linked to all members of every such majority, so their clients can write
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

// reportsNoFault reports whether a member has stated that it has no fault. Unlike the method works, it does not require a working
// connection between that member and this one.
func (d *detector) reportsNoFault(id uint64) bool {
	if r := d.reportOf(id); r != nil && r.fault == NoFault {
		return true
	}
	return d.isOlderProgram(id)
}

// wouldKeepLeadership reports whether the voter with the given ID would be at least as good a leader as this member. After a leadership
// transfer, such a voter would not transfer the leadership back.
func (d *detector) wouldKeepLeadership(id uint64) bool {
	if !d.roster.isVoter(id) || d.departureOf(id) != Staying {
		return false
	}
	return d.gradeOf(id) >= max(gradeReachesMajority, d.gradeOf(d.id))
}
