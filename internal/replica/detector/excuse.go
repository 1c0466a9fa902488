package detector

import "slices"

// This file decides for how long a large message that is still arriving excuses a leader that
// commits nothing. Either the links of the leader are slow, or all links are. Only an attempt with
// another leader shows which, because no large messages pass between followers. A member therefore
// gives up one leader, and is patient with the others if the change has not helped.

// These durations are numbers of election timeouts.
const (
	excuseLimit = 2   // how long an arriving message excuses the leader; commitLimit follows
	blameMemory = 600 // how long after giving up one leader a member excuses all others
)

// excuse describes this member's wait for a large message on a link of the leader.
type excuse struct {
	leader, commit uint64 // at the last check
	since          int64  // when one of them last changed, or no message was arriving
	ended          bool

	blamed   uint64 // the last leader that lost its role after its excuse had ended, or 0
	blamedAt int64
}

// checkExcuse sets excuse.ended.
func (d *Detector) checkExcuse(f OwnFacts) {
	e := &d.self.excuse
	if e.ended && f.Leader != e.leader {
		e.blamed = e.leader
		e.blamedAt = d.now
	}
	isArriving := d.isReceivingFromLeader(f.Leader)
	if f.IsLeader {
		isArriving = slices.ContainsFunc(d.roster.Voters, d.isReceiving)
	}
	if !isArriving || f.Leader != e.leader || f.Commit != e.commit {
		e.leader = f.Leader
		e.commit = f.Commit
		e.since = d.now
	}
	isOverdue := f.Leader != 0 && !d.Within(excuseLimit, e.since)
	hasBlamedAnother := e.blamed != 0 && e.blamed != f.Leader && d.Within(blameMemory, e.blamedAt)
	e.ended = isOverdue && !hasBlamedAnother && d.hasMajorityWithout(f.Leader)
}

// hasMajorityWithout reports whether the other voters could commit without the given one.
func (d *Detector) hasMajorityWithout(id uint64) bool {
	others := filter(d.roster.Voters, func(voter uint64) bool { return voter != id && d.reportsNoFault(voter) })
	return largestClique(others, d.Linked) > len(d.roster.Voters)/2
}
