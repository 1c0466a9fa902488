package detector

import "slices"

// This file decides for how long a large message that is still arriving excuses a leader that
// commits nothing. Either the links of the leader are slow, or all links are. Only an attempt with
// another leader shows which, because no large messages pass between followers. A member therefore
// gives up one leader after another, for as long as a majority of the voters remains untried.

// These durations are numbers of election timeouts.
const (
	excuseLimit = 2   // how long an arriving message excuses the leader; commitLimit follows
	blameMemory = 600 // how long a leader that was given up counts as tried
)

// excuse describes this member's wait for a large message on a link of the leader.
type excuse struct {
	leader, commit uint64 // at the last check
	since          int64  // when one of them last changed, or this member waited for no message
	ended          bool
}

// checkExcuse sets excuse.ended.
func (d *Detector) checkExcuse(f OwnFacts) {
	e := &d.self.excuse
	if e.ended && f.Leader != e.leader {
		d.peer(e.leader).blamedAt = d.now
	}
	senders := []uint64{f.Leader}
	if f.IsLeader {
		senders = d.roster.Voters
	}
	isArriving := slices.ContainsFunc(senders, d.isReceiving)
	// A pause between two parts does not restart the time, or each part would be a new excuse.
	isWaiting := isArriving || slices.ContainsFunc(senders, d.awaitsRest)
	if !isWaiting || f.Leader != e.leader || f.Commit != e.commit {
		e.leader = f.Leader
		e.commit = f.Commit
		e.since = d.now
	}
	isOverdue := f.Leader != 0 && !d.Within(excuseLimit, e.since)
	// During a pause, the link may be broken instead of slow, and blame would waste a trial.
	e.ended = isOverdue && isArriving && d.hasUntriedMajority(f.Leader)
}

func (d *Detector) awaitsRest(from uint64) bool { return d.AwaitsRest != nil && d.AwaitsRest(from) }

// hasUntriedMajority reports whether the voters could commit without the leader, and without those
// that were recently given up as leaders. A commit does not clear that blame, because a slow
// network commits too.
func (d *Detector) hasUntriedMajority(leader uint64) bool {
	untried := filter(d.roster.Voters, func(voter uint64) bool {
		wasTried := voter == leader || d.Within(blameMemory, d.peer(voter).blamedAt)
		return !wasTried && d.reportsNoFault(voter)
	})
	return largestClique(untried, d.Linked) > len(d.roster.Voters)/2
}
