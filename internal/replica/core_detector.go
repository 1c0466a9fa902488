package replica

import (
	"math"
	"slices"
	"time"
)

// detector is the failure detector of one member. It decides which members work. It knows neither
// Raft nor the core: its results depend only on the calls in core_detector_inputs.go and
// core_detector_self.go.
//
// # Why Raft is not enough
//
// For Raft, a member is alive if it answers heartbeats. Heartbeats are small and need no disk. A
// member with a blocked disk, or with a link that loses large packets, answers them although it
// stores no entries. Such a leader would keep its role and stop a working majority for good. Such a
// follower would count in the status and in the checks of a removal.
//
// # Evidence
//
// Twice per election timeout, each voter exchanges three messages with each other member; see
// [healthKind]:
//
//   - A notice is small. It contains the fault that its sender has found in itself.
//   - A ping uses the channel of the log entries, and so shows that this channel is not blocked.
//   - A probe is larger than a packet. It contains reports. A report lists the members whose pings
//     and probes its author receives. Two members are linked if each is in the report of the other.
//
// The leader also measures how long each member takes to acknowledge the committed entries.
//
// # When a member works
//
// The leader counts another member as working if all of this is true; see [detector.faultOf]:
//
//  1. The leader has received a message from it within two election timeouts, and its connection
//     was not closed since.
//  2. It reports no fault of its own; see [detector.findOwnFault].
//  3. It is linked to the leader.
//  4. It has stored all entries that were committed two election timeouts ago.
//
// For the leader itself, only the second rule applies. A program before version 0.4.0 sends no
// probes, so the third rule does not apply to it. A pause of the leader's process counts toward the
// age of a member's last message. If that message is then two election timeouts old, the member
// works only from its next message on.
//
// # Users of the result
//
// [Core.checkLeadership] moves the leadership, and [Core.checkMajorityAfter] rejects unsafe
// membership changes. The status and the autopilot read [Peers].
//
// # Time
//
// Timestamps are run times unless their comment says otherwise. The run time stops while this
// process is paused, for example by SIGSTOP. Otherwise, all other members would seem to have failed
// after a pause.
type detector struct {
	detectorConfig
	roster roster

	now         int64 // the run time
	realNow     int64 // as Input.Now, which includes the pauses of this process
	roleSince   int64 // when the term or the role of this member last changed; on a leader, the start of its leadership
	nextCheckAt int64
	nextSendAt  int64 // of the notice, the ping and the probe

	self     ownHealth
	peers    map[uint64]*peerHealth
	contacts map[uint64]contact // the last message from each sender
}

// detectorConfig contains the settings of the failure detector, which never change.
type detectorConfig struct {
	id, incarnation   uint64 // of this member
	heartbeatInterval time.Duration
	electionTimeout   time.Duration
	jumboFrames       bool // see Options.JumboFrames
	// receiving is [Config.Receiving]. It may be nil.
	receiving func(from uint64) bool
}

// roster contains the member IDs of a Raft configuration.
type roster struct {
	members        []uint64 // voters and learners, sorted
	voters         []uint64 // in a joint configuration, the new voters
	outgoingVoters []uint64 // the previous voters of a joint configuration
}

func (r *roster) isVoter(id uint64) bool {
	return slices.Contains(r.voters, id) || slices.Contains(r.outgoingVoters, id)
}

// Time limits of the failure detector. Each value is a number of election timeouts.
const (
	workLimit  = 2  // time allowed for a member's messages to arrive, and for it to store a committed entry
	applyLimit = 3  // time allowed for a member to apply a committed entry
	stuckLimit = 5  // see State.Stuck
	jumboTime  = 60 // how long probes stay as large as a jumbo frame after a large message; limited to save traffic
)

// never is the timestamp of an event that has not happened. It is far in the past, but not so far
// that subtracting it from the current time overflows.
const never = -maxNumber

// maxPeers limits the number of senders for which a member keeps records. Processes that are not
// members can also connect and send messages.
const maxPeers = 1 << 12

// peerHealth is the evidence about one member.
type peerHealth struct {
	notice   condition // from its last notice
	applied  uint64    // its applied index, from the same notice
	noticeAt int64
	probeAt  int64 // of its last probe
	appendAt int64 // when its last ping or log entries arrived; entries count, because they can delay a ping
	closedAt int64 // when the connection to it was closed; reset to never when the connection opens again
	report   report
	setbacks setbacks

	// Only the leader uses these fields.
	stored   lagMeter // of the index that the member has acknowledged
	workedAt int64    // when it last worked, or became a member
}

// contact records when the last message from a member arrived, on two clocks. The clock of the
// field "at" stops while this process is suspended. The clock of the field realAt keeps running.
type contact struct{ at, realAt int64 }

// lagMeter measures, as a duration, how far a member's acknowledged or applied index lags behind
// the commit index. A rising index alone does not show that the member keeps up, because the commit
// index can rise faster.
type lagMeter struct {
	// target is the index that the member must reach next. It is a copy of the commit index, taken
	// at the time targetAt. No new copy is taken until the member has reached target.
	target   uint64
	targetAt int64
	// currentAsOf is the time as of which the member is known to be current: it has caught up with
	// the commit index of that time.
	currentAsOf int64
}

// unknownLag is the initial lagMeter of a member that has acknowledged no entry yet. Such a member
// counts as lagging.
var unknownLag = lagMeter{targetAt: never, currentAsOf: never}

func (m *lagMeter) observe(index, commit uint64, now int64) {
	switch {
	case index >= commit:
		m.currentAsOf = now
	case index >= m.target:
		m.currentAsOf = m.targetAt
	default:
		return
	}
	m.target = commit
	m.targetAt = now
}

func newDetector(cfg detectorConfig, r roster, now int64) *detector {
	return &detector{
		detectorConfig: cfg,
		roster:         r,
		now:            now,
		realNow:        now,
		self: ownHealth{
			report:         report{member: cfg.id, incarnation: cfg.incarnation},
			slowAt:         never,
			stalledAt:      never,
			largeMessageAt: never,
			appliedAt:      now,
			applied:        lagMeter{targetAt: now, currentAsOf: now},
		},
		peers:    map[uint64]*peerHealth{},
		contacts: map[uint64]contact{},
	}
}

// peer returns the health record of a member, and creates it if necessary. If the detector already
// has maxPeers records, it returns a new record without storing it.
func (d *detector) peer(id uint64) *peerHealth {
	if p := d.peers[id]; p != nil {
		return p
	}
	p := &peerHealth{
		noticeAt: never, probeAt: never, appendAt: never, closedAt: never, workedAt: never,
		report: report{at: never}, stored: unknownLag,
	}
	if len(d.peers) < maxPeers {
		d.peers[id] = p
	}
	return p
}

func (d *detector) track(id uint64) bool {
	p := d.peer(id)
	return d.peers[id] == p
}

// timeouts returns the duration of n election timeouts in nanoseconds.
func (d *detector) timeouts(n int64) int64 { return n * int64(d.electionTimeout) }

// within reports whether the given timestamp is less than n election timeouts old. The timestamp is
// on the same clock as d.now.
func (d *detector) within(n, since int64) bool { return d.now-since < d.timeouts(n) }

// faultOf returns why a member does not work, or NoFault if it works. Only the leader can call it,
// because only the leader receives acknowledgements.
func (d *detector) faultOf(id uint64) Fault {
	if id == d.id {
		return d.self.report.fault
	}
	// The member has crashed, is paused, or is cut off.
	if !d.responds(id) {
		return FaultSilent
	}
	// The member itself has reported a fault, such as a full disk. In an idle cluster, the leader
	// could not detect this otherwise, because there are no writes that could fail.
	if notice, ok := d.noticeOf(id); ok && notice.fault != NoFault {
		return notice.fault
	}
	// Check that the leader and the member can send large messages to each other. A faulty link can
	// lose these and still deliver heartbeats.
	if !d.linked(d.id, id) {
		return FaultLink
	}
	// The connection works and the member reports no fault, but it does not acknowledge committed
	// entries in time.
	if !d.storesInTime(id) {
		return FaultLog
	}
	return NoFault
}

// works reports whether a member has no fault. Only the leader can call it.
func (d *detector) works(id uint64) bool { return d.faultOf(id) == NoFault }

// responds reports whether a message from the member has arrived within the last two election
// timeouts ([workLimit]).
func (d *detector) responds(id uint64) bool {
	last, ok := d.contacts[id]
	if !ok || !d.within(workLimit, last.at) {
		return false
	}
	// Count the last message only if it arrived at least one heartbeat interval after the member's
	// connection last closed. An earlier one may have been sent before the member stopped.
	return last.at-d.peer(id).closedAt >= int64(d.heartbeatInterval)
}

// storesInTime reports whether a member is alive and stores committed entries within two election
// timeouts ([workLimit]).
func (d *detector) storesInTime(id uint64) bool {
	if id == d.id {
		return true
	}
	isCurrent := d.within(workLimit, d.peer(id).stored.currentAsOf)
	// Use d.realNow, which includes the time in which this process was suspended. The other member
	// may have stopped during that time.
	sentRecently := d.realNow-d.contacts[id].realAt < d.timeouts(workLimit)
	return isCurrent && sentRecently && !d.isPaused(id)
}

// keepsUp reports whether another member can take over a vote or the leadership: it stores entries
// in time, and is still running. The number of entries that it lacks says nothing about that,
// because it grows with the distance and the rate of writes.
func (d *detector) keepsUp(id uint64) bool { return d.storesInTime(id) && d.hasRecentMessage(id) }

// noticeOf returns the health that another member has stated in its last [noticeMessage]. isRecent
// is true if that message arrived within the last two election timeouts ([workLimit]).
func (d *detector) noticeOf(id uint64) (notice condition, isRecent bool) {
	p := d.peer(id)
	return p.notice, d.within(workLimit, p.noticeAt)
}

// appliedBy returns the applied index that another member has stated in its last health notice.
func (d *detector) appliedBy(id uint64) uint64 { return d.peer(id).applied }

// isPaused reports whether another member has announced that it applies no entries for lack of
// memory.
func (d *detector) isPaused(id uint64) bool {
	notice, isRecent := d.noticeOf(id)
	return id != d.id && isRecent && notice.paused
}

// declinesVote reports whether another member should not be promoted to a voter, because it has
// recently announced that it has a fault, or that it will stop or leave the cluster.
func (d *detector) declinesVote(id uint64) bool {
	notice, isRecent := d.noticeOf(id)
	if !isRecent {
		return false
	}
	return notice.fault != NoFault || notice.departure != Staying
}

// departureOf returns what a member has last announced: that it stays, stops, or leaves the
// cluster. The announcement remains valid after the member has stopped.
func (d *detector) departureOf(id uint64) Departure {
	p := d.peer(id)
	switch {
	case id == d.id:
		return d.self.departure
	case d.isOlderProgram(id):
		return Staying
	case p.noticeAt+d.timeouts(1) > p.report.at: // prefer the direct notice, unless a relayed report is much newer
		return p.notice.departure
	default:
		return p.report.departure
	}
}

// hasRecentMessage reports whether a message from the given member has arrived within the last
// election timeout. It uses a clock that keeps running while this process is suspended, because the
// sender may have stopped meanwhile.
func (d *detector) hasRecentMessage(id uint64) bool {
	last, ok := d.contacts[id]
	return ok && d.realNow-last.realAt < d.timeouts(1)
}

// silentFor returns for how long this leader has not heard from the given member.
func (d *detector) silentFor(id uint64) time.Duration {
	silent := int64(math.MaxInt64)
	if last, ok := d.contacts[id]; ok {
		silent = d.now - last.at
	}
	// Limit the reported silence to the time since this member became leader, or to one election
	// timeout if that is longer. Earlier silence is normal, because followers rarely talk to each
	// other.
	limit := max(d.now-d.roleSince, d.timeouts(1))
	return time.Duration(min(silent, limit))
}

// failedFor returns how long the peer with this ID has not been working. Time before the local
// member became leader does not count.
func (d *detector) failedFor(id uint64) time.Duration {
	return time.Duration(d.now - max(d.peer(id).workedAt, d.roleSince))
}

// absentFor returns the age of the newest health report that the given member has created, or 0 if
// no report of it is known.
func (d *detector) absentFor(id uint64) time.Duration {
	r := &d.peer(id).report
	if r.member == 0 {
		return 0
	}
	return time.Duration(d.now - r.at)
}

// isPresent reports whether a member may still be running. That is the case if it responds, or if
// it failed less than one election timeout ago. Only the leader can call isPresent.
func (d *detector) isPresent(id uint64) bool {
	return id == d.id || d.responds(id) || d.failedFor(id) < d.electionTimeout
}

// othersAreSlow reports whether the other voters are overloaded, for example by slow disks. If they
// are, replacing a slow leader would not help, and the election would add load.
func (d *detector) othersAreSlow() bool {
	busy, ready := 0, 0
	for _, id := range d.roster.voters {
		isAbsent := !d.responds(id) && d.reportOf(id) == nil
		switch {
		case id == d.id, isAbsent:
		case d.isBusy(id):
			busy++
		default:
			ready++
		}
	}
	// Report an overload only if the other voters that are ready are too few to form a majority
	// without the busy ones.
	return busy > 0 && ready <= len(d.roster.voters)/2
}

// isBusy reports whether another member says that it is busy, or is still sending a large message
// to this member. A message counts only for a limited time; see [excuse].
func (d *detector) isBusy(id uint64) bool {
	if notice, ok := d.noticeOf(id); ok && notice.busy {
		return true
	}
	if r := d.reportOf(id); r != nil && r.busy {
		return true
	}
	return d.isReceiving(id) && !d.self.excuse.ended
}

// isReceiving reports whether parts of a large message from a member are arriving. If so, the
// connection to that member is slow, but not broken.
func (d *detector) isReceiving(from uint64) bool { return d.receiving != nil && d.receiving(from) }

// knowsEligibleVoter reports whether another voter says that it could work as the leader; see
// condition.eligible.
func (d *detector) knowsEligibleVoter() bool {
	return slices.ContainsFunc(d.roster.voters, func(id uint64) bool {
		notice, isRecent := d.noticeOf(id)
		return d.responds(id) && isRecent && notice.eligible
	})
}
