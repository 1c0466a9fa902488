package detector

import (
	"math"
	"slices"
	"time"
)

// Detector is the failure detector of one member. It is not safe for concurrent use.
type Detector struct {
	Config
	roster Roster

	now         int64 // the run time
	realNow     int64 // as core.Input.Now, which includes the pauses of this process
	roleSince   int64 // when the term or the role of this member last changed; on a leader, the start of its leadership
	nextCheckAt int64
	nextSendAt  int64 // of the notice, the ping and the probe

	self     ownHealth
	peers    map[uint64]*peerHealth
	contacts map[uint64]contact // the last message from each sender
}

// Config contains the settings of the failure detector, which never change.
type Config struct {
	ID, Incarnation   uint64 // of this member
	HeartbeatInterval time.Duration
	ElectionTimeout   time.Duration
	JumboFrames       bool // see core.Options.JumboFrames
	// Receiving reports whether a large message from a member is arriving slowly. It may be nil.
	Receiving func(from uint64) bool
	// AwaitsRest reports whether such a message is incomplete, even if its parts have stopped
	// arriving. It may be nil.
	AwaitsRest func(from uint64) bool
}

// Roster contains the member IDs of a Raft configuration.
type Roster struct {
	Members        []uint64 // voters and learners, sorted
	Voters         []uint64 // in a joint configuration, the new voters
	OutgoingVoters []uint64 // the previous voters of a joint configuration
}

func (r *Roster) isVoter(id uint64) bool {
	return slices.Contains(r.Voters, id) || slices.Contains(r.OutgoingVoters, id)
}

// Time limits of the failure detector. Each value is a number of election timeouts.
const (
	WorkLimit  = 2  // time allowed for a member's messages to arrive, and for it to store a committed entry
	applyLimit = 3  // time allowed for a member to apply a committed entry
	stuckLimit = 5  // see core.State.Stuck
	jumboTime  = 60 // how long probes stay as large as a jumbo frame after a large message; limited to save traffic
)

// never is the timestamp of an event that has not happened. It is far in the past, but not so far
// that subtracting it from the current time overflows.
const never = -1 << 62

// MaxPeers limits the number of senders for which a member keeps records. Processes that are not
// members can also connect and send messages.
const MaxPeers = 1 << 12

// peerHealth is the evidence about one member.
type peerHealth struct {
	notice   Condition // from its last notice
	applied  uint64    // its applied index, from the same notice
	noticeAt int64
	probeAt  int64 // of its last probe
	appendAt int64 // when its last ping or log entries arrived; entries count, because they can delay a ping
	closedAt int64 // when the connection to it was closed; reset to never when the connection opens again
	blamedAt int64 // when it last lost the leadership after its excuse had ended
	report   Report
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

// New returns the detector of a member that starts at the time now, in nanoseconds.
func New(cfg Config, r Roster, now int64) *Detector {
	return &Detector{
		Config:  cfg,
		roster:  r,
		now:     now,
		realNow: now,
		self: ownHealth{
			report:         Report{Member: cfg.ID, Incarnation: cfg.Incarnation},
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
// has MaxPeers records, it returns a new record without storing it.
func (d *Detector) peer(id uint64) *peerHealth {
	if p := d.peers[id]; p != nil {
		return p
	}
	p := &peerHealth{
		noticeAt: never, probeAt: never, appendAt: never, closedAt: never, blamedAt: never, workedAt: never,
		report: Report{At: never}, stored: unknownLag,
	}
	if len(d.peers) < MaxPeers {
		d.peers[id] = p
	}
	return p
}

// Track starts a record for a sender if it has none. It returns false if [MaxPeers] prevents that.
func (d *Detector) Track(id uint64) bool {
	p := d.peer(id)
	return d.peers[id] == p
}

// timeouts returns the duration of n election timeouts in nanoseconds.
func (d *Detector) timeouts(n int64) int64 { return n * int64(d.ElectionTimeout) }

// Within reports whether the given timestamp is less than n election timeouts old. The timestamp is
// a run time.
func (d *Detector) Within(n, since int64) bool { return d.now-since < d.timeouts(n) }

// FaultOf returns why a member does not work, or NoFault if it works. Only the leader can call it,
// because only the leader receives acknowledgements.
func (d *Detector) FaultOf(id uint64) Fault {
	if id == d.ID {
		return d.self.report.Fault
	}
	// The member has crashed, is paused, or is cut off.
	if !d.Responds(id) {
		return FaultSilent
	}
	// The member itself has reported a fault, such as a full disk. In an idle cluster, the leader
	// could not detect this otherwise, because there are no writes that could fail.
	if notice, ok := d.NoticeOf(id); ok && notice.Fault != NoFault {
		return notice.Fault
	}
	// Check that the leader and the member can send large messages to each other. A faulty link can
	// lose these and still deliver heartbeats.
	if !d.Linked(d.ID, id) {
		return FaultLink
	}
	// The connection works and the member reports no fault, but it does not acknowledge committed
	// entries in time.
	if !d.StoresInTime(id) {
		return FaultLog
	}
	return NoFault
}

// Works reports whether a member has no fault. Only the leader can call it.
func (d *Detector) Works(id uint64) bool { return d.FaultOf(id) == NoFault }

// Responds reports whether a message from the member has arrived within the last two election
// timeouts ([WorkLimit]).
func (d *Detector) Responds(id uint64) bool {
	last, ok := d.contacts[id]
	if !ok || !d.Within(WorkLimit, last.at) {
		return false
	}
	// Count the last message only if it arrived at least one heartbeat interval after the member's
	// connection last closed. An earlier one may have been sent before the member stopped.
	return last.at-d.peer(id).closedAt >= int64(d.HeartbeatInterval)
}

// StoresInTime reports whether a member is alive and stores committed entries within two election
// timeouts ([WorkLimit]).
func (d *Detector) StoresInTime(id uint64) bool {
	if id == d.ID {
		return true
	}
	isCurrent := d.Within(WorkLimit, d.peer(id).stored.currentAsOf)
	// Use d.realNow, which includes the time in which this process was suspended. The other member
	// may have stopped during that time.
	sentRecently := d.realNow-d.contacts[id].realAt < d.timeouts(WorkLimit)
	return isCurrent && sentRecently && !d.IsPaused(id)
}

// KeepsUp reports whether another member can take over a vote or the leadership: it stores entries
// in time, and is still running. The number of entries that it lacks says nothing about that,
// because it grows with the distance and the rate of writes.
func (d *Detector) KeepsUp(id uint64) bool { return d.StoresInTime(id) && d.hasRecentMessage(id) }

// NoticeOf returns the health that another member has stated in its last notice. isRecent
// is true if that message arrived within the last two election timeouts ([WorkLimit]).
func (d *Detector) NoticeOf(id uint64) (notice Condition, isRecent bool) {
	p := d.peer(id)
	return p.notice, d.Within(WorkLimit, p.noticeAt)
}

// AppliedBy returns the applied index that another member has stated in its last health notice.
func (d *Detector) AppliedBy(id uint64) uint64 { return d.peer(id).applied }

// IsPaused reports whether another member has announced that it applies no entries for lack of
// memory.
func (d *Detector) IsPaused(id uint64) bool {
	notice, isRecent := d.NoticeOf(id)
	return id != d.ID && isRecent && notice.Paused
}

// DeclinesVote reports whether another member should not be promoted to a voter, because it has
// recently announced that it has a fault, or that it will stop or leave the cluster.
func (d *Detector) DeclinesVote(id uint64) bool {
	notice, isRecent := d.NoticeOf(id)
	if !isRecent {
		return false
	}
	return notice.Fault != NoFault || notice.Departure != Staying
}

// DepartureOf returns what a member has last announced: that it stays, stops, or leaves the
// cluster. The announcement remains valid after the member has stopped.
func (d *Detector) DepartureOf(id uint64) Departure {
	p := d.peer(id)
	switch {
	case id == d.ID:
		return d.self.departure
	case p.noticeAt+d.timeouts(1) > p.report.At: // prefer the direct notice, unless a relayed report is much newer
		return p.notice.Departure
	default:
		return p.report.Departure
	}
}

// hasRecentMessage reports whether a message from the given member has arrived within the last
// election timeout. It uses a clock that keeps running while this process is suspended, because the
// sender may have stopped meanwhile.
func (d *Detector) hasRecentMessage(id uint64) bool {
	last, ok := d.contacts[id]
	return ok && d.realNow-last.realAt < d.timeouts(1)
}

// SilentFor returns for how long this leader has not heard from the given member.
func (d *Detector) SilentFor(id uint64) time.Duration {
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

// FailedFor returns how long the peer with this ID has not been working. Time before the local
// member became leader does not count.
func (d *Detector) FailedFor(id uint64) time.Duration {
	return time.Duration(d.now - max(d.peer(id).workedAt, d.roleSince))
}

// AbsentFor returns the age of the newest health report that the given member has created, or 0 if
// no report of it is known.
func (d *Detector) AbsentFor(id uint64) time.Duration {
	r := &d.peer(id).report
	if r.Member == 0 {
		return 0
	}
	return time.Duration(d.now - r.At)
}

// IsPresent reports whether a member may still be running. That is the case if it responds, or if
// it failed less than one election timeout ago. Only the leader can call IsPresent.
func (d *Detector) IsPresent(id uint64) bool {
	return id == d.ID || d.Responds(id) || d.FailedFor(id) < d.ElectionTimeout
}

// OthersAreSlow reports whether the other voters are overloaded, for example by slow disks. If they
// are, replacing a slow leader would not help, and the election would add load.
func (d *Detector) OthersAreSlow() bool {
	busy, ready := 0, 0
	for _, id := range d.roster.Voters {
		isAbsent := !d.Responds(id) && d.reportOf(id) == nil
		switch {
		case id == d.ID, isAbsent:
		case d.isBusy(id):
			busy++
		default:
			ready++
		}
	}
	// Report an overload only if the other voters that are ready are too few to form a majority
	// without the busy ones.
	return busy > 0 && ready <= len(d.roster.Voters)/2
}

// isBusy reports whether another member says that it is busy, or is still sending a large message
// to this member. A message counts only for a limited time; see [excuse].
func (d *Detector) isBusy(id uint64) bool {
	if notice, ok := d.NoticeOf(id); ok && notice.Busy {
		return true
	}
	if r := d.reportOf(id); r != nil && r.Busy {
		return true
	}
	return d.isReceiving(id) && !d.self.excuse.ended
}

// isReceiving reports whether parts of a large message from a member are arriving. If so, the
// connection to that member is slow, but not broken.
func (d *Detector) isReceiving(from uint64) bool { return d.Receiving != nil && d.Receiving(from) }

// KnowsEligibleVoter reports whether another voter says that it could work as the leader; see
// [Condition.Eligible].
func (d *Detector) KnowsEligibleVoter() bool {
	return slices.ContainsFunc(d.roster.Voters, func(id uint64) bool {
		notice, isRecent := d.NoticeOf(id)
		return d.Responds(id) && isRecent && notice.Eligible
	})
}
