package detector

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
	report        Report // the result of the last check
	excuse        excuse

	slowAt         int64    // when a log write last took longer than half an election timeout
	stalledAt      int64    // when a log write last took longer than an election timeout
	appliedAt      int64    // when this member last applied an entry, or had none to wait for
	applied        lagMeter // of the applied index
	largeMessageAt int64    // when this member last sent or received a message that is larger than a normal probe
}

// OwnFacts describes the Raft state and the memory state of this member. The failure detector
// receives it for each health check.
type OwnFacts struct {
	Leader                     uint64 // 0 if none is known
	IsLeader                   bool
	Applied, Commit, LastIndex uint64
	Replaying                  bool // it has not yet applied all entries that were committed before its start
	Paused                     bool // see core.State.Paused
	MemoryScarce               bool // see core.Memory.Scarce
}

// SetExternalFault records a fault of this member that the detector cannot find, or NoFault.
func (d *Detector) SetExternalFault(f Fault) {
	d.self.externalFault = f
	d.CheckSoon()
}

// SetDeparture records whether this member is about to stop or to leave the cluster.
func (d *Detector) SetDeparture(departure Departure) {
	d.self.departure = departure
	d.CheckSoon()
}

// ObserveWrite records for how long the oldest log write has been in progress, and reports whether
// the disk is stalled: the write has taken longer than an election timeout.
func (d *Detector) ObserveWrite(duration time.Duration) (stalled bool) {
	if duration > d.ElectionTimeout/2 {
		d.self.slowAt = d.now
	}
	stalled = duration > d.ElectionTimeout
	if stalled {
		d.self.stalledAt = d.now
	}
	return stalled
}

// TaskApplied records that the state machine has made progress.
func (d *Detector) TaskApplied() { d.self.appliedAt = d.now }

// ObserveSize records the size of a sent or received message. After a large message, the failure
// detector tests the network with larger probe messages for some time. Normal probes would not
// detect a network that loses only jumbo frames.
func (d *Detector) ObserveSize(bytes int) {
	if bytes > probeBytes {
		d.self.largeMessageAt = d.now
	}
}

// CheckSoon makes the next health check due immediately.
func (d *Detector) CheckSoon() { d.nextCheckAt = never }

// SendSoon makes the failure detector's next health check, and its next messages to the other
// members, due immediately.
func (d *Detector) SendSoon() {
	d.nextCheckAt = never
	d.nextSendAt = never
}

// StartCheck reports whether a health check is due, and if so, schedules the next one. A check is
// due once per heartbeat interval, and after an input that can change its result.
func (d *Detector) StartCheck() bool {
	if d.now < d.nextCheckAt {
		return false
	}
	d.nextCheckAt = d.now + int64(d.HeartbeatInterval)
	return true
}

// Check updates this member's health report. It returns true if the caller must now send health
// messages to the other members.
func (d *Detector) Check(f OwnFacts) (send bool) {
	d.self.applied.observe(f.Applied, f.Commit, d.now)
	if f.Applied >= f.LastIndex {
		d.self.appliedAt = d.now
	}

	r := &d.self.report
	old := *r
	r.At = d.now
	r.Fault = d.findOwnFault(f)
	r.Departure = d.self.departure
	d.checkIncomingLinks()
	r.Eligible = r.Fault == NoFault && d.ReachesMajority()
	r.Room = d.HasRoom(f.MemoryScarce)
	r.Paused = f.Paused
	d.checkExcuse(f)
	waitsForLink := d.isReceivingFromLeader(f.Leader) && !d.self.excuse.ended
	r.Busy = d.Within(1, d.self.slowAt) || waitsForLink

	if f.IsLeader {
		for _, id := range d.roster.Members {
			if d.Works(id) {
				d.peer(id).workedAt = d.now
			}
		}
	}

	// Send a changed report at once, and an unchanged one twice per election timeout.
	changed := r.Condition != old.Condition || !slices.Equal(r.ReceivesFrom, old.ReceivesFrom)
	if !changed && d.now < d.nextSendAt {
		return false
	}
	d.nextSendAt = d.now + d.timeouts(1)/2
	return true
}

// findOwnFault returns why this member cannot work properly, such as a full disk, or NoFault. The
// member announces the result to the other members.
func (d *Detector) findOwnFault(f OwnFacts) Fault {
	switch {
	case d.self.externalFault != NoFault: // a missing directory, a full or damaged disk, or a quarantine
		return d.self.externalFault
	case f.Paused:
		return FaultMemory
	case d.Within(WorkLimit, d.self.stalledAt): // keep the fault after the write, or a slow disk would seem to recover
		return FaultStalled
	}
	// A leader that lags but still applies entries is only overloaded. This is not a fault, because
	// the same clients would overload the next leader too.
	if f.IsLeader && d.Within(applyLimit, d.self.appliedAt) {
		return NoFault
	}
	// A member that is far behind in applying entries cannot serve clients. This counts as a fault,
	// even if its log is up to date.
	if f.Replaying || !d.Within(applyLimit, d.self.applied.currentAsOf) {
		return FaultApply
	}
	return NoFault
}

func (d *Detector) checkIncomingLinks() {
	r := &d.self.report
	r.ReceivesFrom = nil
	for _, id := range d.roster.Members {
		if d.receivesAllFrom(id) {
			r.ReceivesFrom = append(r.ReceivesFrom, id)
		}
		// The member responds, but large messages are lost in at least one direction. Keep sending
		// large health probes. Small probes could get through and hide this fault.
		losesLargeMessages := d.hadLargeMessage() && d.Responds(id) && !d.Linked(d.ID, id)
		if losesLargeMessages {
			d.self.largeMessageAt = d.now
		}
	}
}

// receivesAllFrom reports whether the link from a member works fully. The member's large test
// messages must arrive, and its channel for log entries must not be blocked.
func (d *Detector) receivesAllFrom(id uint64) bool {
	p := d.peer(id)
	if !d.Within(WorkLimit, p.probeAt) {
		return false
	}
	return d.Within(WorkLimit, p.appendAt) || d.isReceiving(id)
}

func (d *Detector) hadLargeMessage() bool { return d.Within(jumboTime, d.self.largeMessageAt) }

func (d *Detector) isReceivingFromLeader(leader uint64) bool {
	return leader != d.ID && d.isReceiving(leader)
}

// HasRoom reports whether this member has the disk space and memory for more data, and is not about
// to stop.
func (d *Detector) HasRoom(memoryScarce bool) bool {
	fault := d.self.report.Fault
	// A member that applies entries too slowly (FaultApply) can still store them.
	storesEntries := fault == NoFault || fault == FaultApply
	return storesEntries && !memoryScarce && d.self.departure != Stopping
}

// OwnCondition returns this member's health, as last computed by [Detector.Check].
func (d *Detector) OwnCondition() Condition { return d.self.report.Condition }

// ExternalFault returns the argument of the last SetExternalFault.
func (d *Detector) ExternalFault() Fault { return d.self.externalFault }

// IsStuck returns core.State.Stuck.
func (d *Detector) IsStuck() bool { return !d.Within(stuckLimit, d.self.appliedAt) }

// NextProbes builds two health messages: one to send between voters, and one to send to or from a
// learner.
func (d *Detector) NextProbes() (betweenVoters, withLearner Probe) {
	d.self.report.Number++
	size := probeBytes
	if d.JumboFrames || d.hadLargeMessage() {
		size = jumboProbeBytes
	}
	betweenVoters = Probe{Reports: []Report{d.self.report}, MinSize: size}
	withLearner = Probe{Reports: []Report{d.self.report}, MinSize: size}
	for _, id := range d.roster.Members {
		r := d.peer(id).report
		if r.Member == 0 { // none has arrived
			continue
		}
		// A member is absent if its last health report is old or says that it is stopping. That
		// report is forwarded to the other members, so that a future leader knows how long the
		// member has been gone.
		isAbsent := !d.Within(WorkLimit, r.At) || r.Departure == Stopping
		if isAbsent {
			withLearner.Reports = append(withLearner.Reports, r)
		}
		// Forward each voter's health report to the other voters too, in case the leader has no
		// direct connection to that voter.
		if isAbsent || d.roster.isVoter(id) {
			betweenVoters.Reports = append(betweenVoters.Reports, r)
		}
	}
	return betweenVoters, withLearner
}
