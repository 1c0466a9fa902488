package detector

import (
	"maps"
	"slices"
)

// This file contains the methods that tell the failure detector about the time, the Raft
// configuration and the other members.

// SetTime sets the two clocks of the detector: now includes the pauses of this process, and
// the run time excludes them. paused is the total time for which this process was paused.
func (d *Detector) SetTime(now, paused int64) {
	d.realNow = now
	d.now = now - paused
}

// SetRoster updates the failure detector for a new Raft configuration.
func (d *Detector) SetRoster(r Roster) {
	d.roster = r
	old := d.contacts
	d.contacts = map[uint64]contact{}
	for _, id := range r.Members {
		last, ok := old[id]
		if !ok {
			// Treat a new member as if its last message had arrived one election timeout ago.
			last = contact{at: d.now - d.timeouts(1), realAt: d.realNow - d.timeouts(1)}
			d.peer(id).workedAt = d.now
		}
		d.contacts[id] = last
	}
	maps.DeleteFunc(d.peers, func(id uint64, _ *peerHealth) bool { return !slices.Contains(r.Members, id) })
	d.SendSoon()
}

// RoleChanged records that the term or the role of this member has changed.
func (d *Detector) RoleChanged() { d.roleSince = d.now }

// BecameLeader is called when this member becomes the leader. It discards what the detector knows
// from earlier terms about the entries that the other members have stored.
func (d *Detector) BecameLeader() {
	for _, id := range d.roster.Members {
		d.peer(id).stored = unknownLag
	}
}

// ConnectionOpened records a new connection to a member, and makes the health messages due.
func (d *Detector) ConnectionOpened(id uint64) {
	d.peer(id).closedAt = never
	d.SendSoon()
}

// ConnectionClosed is called when the connection to a member was closed. It discards the evidence
// that the member works, because the member's process has probably ended. Otherwise, the member
// would count as working for two more election timeouts ([WorkLimit]).
func (d *Detector) ConnectionClosed(id uint64) {
	p := d.peer(id)
	p.closedAt = d.now
	p.probeAt = never
	p.stored = unknownLag
	d.CheckSoon()
}

// hasJustClosed reports whether the connection to the member p was closed less than one heartbeat
// interval ago. A message that arrives during this time was probably sent before the connection was
// closed.
func (d *Detector) hasJustClosed(p *peerHealth) bool {
	return d.now-p.closedAt < int64(d.HeartbeatInterval)
}

// MessageReceived records a message of any kind.
func (d *Detector) MessageReceived(from uint64) {
	_, known := d.contacts[from]
	if known || len(d.contacts) < MaxPeers {
		d.contacts[from] = contact{at: d.now, realAt: d.realNow}
	}
}

// AppendReceived records that log entries or forwarded commands have arrived from a member. This
// proves that the connection for such messages, the Append channel, is not blocked.
func (d *Detector) AppendReceived(from uint64) { d.peer(from).appendAt = d.now }

// PingReceived records that a member's channel for log entries is not blocked.
func (d *Detector) PingReceived(from uint64) {
	p := d.peer(from)
	wasBlocked := !d.Within(WorkLimit, p.appendAt)
	if wasBlocked {
		d.CheckSoon()
	}
	p.appendAt = d.now
}

// NoticeReceived records the condition and the applied index that a member has announced.
func (d *Detector) NoticeReceived(from uint64, c Condition, applied uint64) {
	p := d.peer(from)
	p.notice = c
	p.applied = applied
	p.noticeAt = d.now
}

// ProbeReceived records that a probe has arrived. reports contains the health report of the sender,
// and the reports of other members that the sender relays.
func (d *Detector) ProbeReceived(from uint64, reports []Report) {
	if p := d.peer(from); !d.hasJustClosed(p) {
		p.probeAt = d.now
	}
	for _, r := range reports {
		author := d.peer(r.Member)
		if r.Member == d.ID || !r.newerThan(&author.report) {
			continue
		}
		restarted := r.Incarnation != author.report.Incarnation
		linksChanged := !slices.Equal(r.ReceivesFrom, author.report.ReceivesFrom)
		mayLackOwnProbe := restarted || linksChanged
		if r.Member == from && mayLackOwnProbe {
			d.SendSoon()
		}
		author.report = r
	}
	d.CheckSoon()
}

// newerThan reports whether r is newer than old. If the member has restarted between the two
// reports, newerThan compares their times, because the report numbers start again after a restart.
func (r *Report) newerThan(old *Report) bool {
	if r.Incarnation != old.Incarnation {
		return r.At > old.At
	}
	return r.Number > old.Number
}

// WantsAck reports whether the failure detector needs to see the given follower's next
// acknowledgement; see AckReceived. For an up-to-date follower, two acknowledgements per heartbeat
// interval are enough.
func (d *Detector) WantsAck(from uint64) bool {
	p := d.peer(from)
	isCurrent := d.now-p.stored.currentAsOf < int64(d.HeartbeatInterval/2)
	return !isCurrent && !d.hasJustClosed(p)
}

// AckReceived records how much of this leader's log a follower has stored. The arguments are the
// follower's ID, the last index that it has stored, and the leader's current commit index.
func (d *Detector) AckReceived(from, stored, commit uint64) {
	d.peer(from).stored.observe(stored, commit, d.now)
}
