package replica

import (
	"slices"
	"time"
)

// This file contains the part of the failure detector that concerns this member itself: its inputs,
// the periodic check, and the content of the probes.

// ownHealth is the evidence about this member.
type ownHealth struct {
	externalFault Fault // found outside of the core
	departure     Departure
	report        report // the result of the last check
	excuse        excuse

	slowAt         int64    // when a log write last took longer than half an election timeout
	stalledAt      int64    // when a log write last took longer than an election timeout
	appliedAt      int64    // when this member last applied an entry, or had none to wait for
	applied        lagMeter // of the applied index
	largeMessageAt int64    // when this member last sent or received a message that is larger than a normal probe
}

// ownFacts describes the Raft state and the memory state of this member. The failure detector
// receives it for each health check.
type ownFacts struct {
	leader                     uint64 // 0 if none is known
	isLeader                   bool
	applied, commit, lastIndex uint64
	replaying                  bool // it has not yet applied all entries that were committed before its start
	paused                     bool // see State.Paused
	memoryScarce               bool // see Memory.Scarce
}

func (d *detector) setExternalFault(f Fault) {
	d.self.externalFault = f
	d.checkSoon()
}

func (d *detector) setDeparture(departure Departure) {
	d.self.departure = departure
	d.checkSoon()
}

// observeWrite records for how long the oldest log write has been in progress, and reports whether
// the disk is stalled: the write has taken longer than an election timeout.
func (d *detector) observeWrite(duration time.Duration) (stalled bool) {
	if duration > d.electionTimeout/2 {
		d.self.slowAt = d.now
	}
	stalled = duration > d.electionTimeout
	if stalled {
		d.self.stalledAt = d.now
	}
	return stalled
}

func (d *detector) taskApplied() { d.self.appliedAt = d.now }

// observeSize records the size of a sent or received message. After a large message, the failure
// detector tests the network with larger probe messages for some time. Normal probes would not
// detect a network that loses only jumbo frames.
func (d *detector) observeSize(bytes int) {
	if bytes > probeBytes {
		d.self.largeMessageAt = d.now
	}
}

func (d *detector) checkSoon() { d.nextCheckAt = never }

// sendSoon makes the failure detector's next health check, and its next messages to the other
// members, due immediately.
func (d *detector) sendSoon() {
	d.nextCheckAt = never
	d.nextSendAt = never
}

// startCheck reports whether a health check is due, and if so, schedules the next one. A check is
// due once per heartbeat interval, and after an input that can change its result.
func (d *detector) startCheck() bool {
	if d.now < d.nextCheckAt {
		return false
	}
	d.nextCheckAt = d.now + int64(d.heartbeatInterval)
	return true
}

// check updates this member's health report. It returns true if the caller must now send health
// messages to the other members.
func (d *detector) check(f ownFacts) (send bool) {
	d.self.applied.observe(f.applied, f.commit, d.now)
	if f.applied >= f.lastIndex {
		d.self.appliedAt = d.now
	}

	r := &d.self.report
	old := *r
	r.at = d.now
	r.fault = d.findOwnFault(f)
	r.departure = d.self.departure
	d.checkIncomingLinks()
	r.eligible = r.fault == NoFault && d.reachesMajority()
	r.room = d.hasRoom(f.memoryScarce)
	r.paused = f.paused
	d.checkExcuse(f)
	waitsForLink := d.isReceivingFromLeader(f.leader) && !d.self.excuse.ended
	r.busy = d.within(1, d.self.slowAt) || waitsForLink

	if f.isLeader {
		for _, id := range d.roster.members {
			if d.works(id) {
				d.peer(id).workedAt = d.now
			}
		}
	}

	// Send a changed report at once, and an unchanged one twice per election timeout.
	changed := r.condition != old.condition || !slices.Equal(r.receivesFrom, old.receivesFrom)
	if !changed && d.now < d.nextSendAt {
		return false
	}
	d.nextSendAt = d.now + d.timeouts(1)/2
	return true
}

// findOwnFault returns why this member cannot work properly, such as a full disk, or NoFault. The
// member announces the result to the other members.
func (d *detector) findOwnFault(f ownFacts) Fault {
	switch {
	case d.self.externalFault != NoFault: // a missing directory, a full or damaged disk, or a quarantine
		return d.self.externalFault
	case f.paused:
		return FaultMemory
	case d.within(workLimit, d.self.stalledAt): // keep the fault after the write, or a slow disk would seem to recover
		return FaultStalled
	}
	// A leader that lags but still applies entries is only overloaded. This is not a fault, because
	// the same clients would overload the next leader too.
	if f.isLeader && d.within(applyLimit, d.self.appliedAt) {
		return NoFault
	}
	// A member that is far behind in applying entries cannot serve clients. This counts as a fault,
	// even if its log is up to date.
	if f.replaying || !d.within(applyLimit, d.self.applied.currentAsOf) {
		return FaultApply
	}
	return NoFault
}

func (d *detector) checkIncomingLinks() {
	r := &d.self.report
	r.receivesFrom = nil
	for _, id := range d.roster.members {
		if d.receivesAllFrom(id) {
			r.receivesFrom = append(r.receivesFrom, id)
		}
		// The member responds, but large messages are lost in at least one direction. Keep sending
		// large health probes. Small probes could get through and hide this fault.
		losesLargeMessages := d.hadLargeMessage() && d.responds(id) && !d.linked(d.id, id)
		if losesLargeMessages {
			d.self.largeMessageAt = d.now
		}
	}
}

// receivesAllFrom reports whether the link from a member works fully. The member's large test
// messages must arrive, and its channel for log entries must not be blocked.
func (d *detector) receivesAllFrom(id uint64) bool {
	p := d.peer(id)
	if !d.within(workLimit, p.probeAt) {
		return false
	}
	return d.within(workLimit, p.appendAt) || d.isReceiving(id)
}

func (d *detector) hadLargeMessage() bool { return d.within(jumboTime, d.self.largeMessageAt) }

func (d *detector) isReceivingFromLeader(leader uint64) bool {
	return leader != d.id && d.isReceiving(leader)
}

// hasRoom reports whether this member has the disk space and memory for more data, and is not about
// to stop.
func (d *detector) hasRoom(memoryScarce bool) bool {
	fault := d.self.report.fault
	// A member that applies entries too slowly (FaultApply) can still store them.
	storesEntries := fault == NoFault || fault == FaultApply
	return storesEntries && !memoryScarce && d.self.departure != Stopping
}

// ownCondition returns this member's health, as last computed by [detector.check].
func (d *detector) ownCondition() condition { return d.self.report.condition }

// externalFault returns the argument of the last setExternalFault.
func (d *detector) externalFault() Fault { return d.self.externalFault }

// isStuck returns [State.Stuck].
func (d *detector) isStuck() bool { return !d.within(stuckLimit, d.self.appliedAt) }

// nextProbes builds two health messages: one to send between voters, and one to send to or from a
// learner.
func (d *detector) nextProbes() (betweenVoters, withLearner probeMessage) {
	d.self.report.number++
	size := probeBytes
	if d.jumboFrames || d.hadLargeMessage() {
		size = jumboProbeBytes
	}
	betweenVoters = probeMessage{reports: []report{d.self.report}, minSize: size}
	withLearner = probeMessage{reports: []report{d.self.report}, minSize: size}
	for _, id := range d.roster.members {
		r := d.peer(id).report
		if r.member == 0 { // none has arrived
			continue
		}
		// A member is absent if its last health report is old or says that it is stopping. That
		// report is forwarded to the other members, so that a future leader knows how long the
		// member has been gone.
		isAbsent := !d.within(workLimit, r.at) || r.departure == Stopping
		if isAbsent {
			withLearner.reports = append(withLearner.reports, r)
		}
		// Forward each voter's health report to the other voters too, in case the leader has no
		// direct connection to that voter.
		if isAbsent || d.roster.isVoter(id) {
			betweenVoters.reports = append(betweenVoters.reports, r)
		}
	}
	return betweenVoters, withLearner
}
