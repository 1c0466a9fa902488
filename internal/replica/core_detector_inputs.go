package replica

import (
	"maps"
	"slices"
)

// This file contains the methods that tell the failure detector about the time, the Raft
// configuration and the other members.

// setTime sets the two clocks of the detector: d.realNow includes the pauses of this process, and
// d.now excludes them. paused is the total time for which this process was paused.
func (d *detector) setTime(now, paused int64) {
	d.realNow = now
	d.now = now - paused
}

// setRoster updates the failure detector for a new Raft configuration.
func (d *detector) setRoster(r roster) {
	d.roster = r
	old := d.contacts
	d.contacts = map[uint64]contact{}
	for _, id := range r.members {
		last, ok := old[id]
		if !ok {
			// Treat a new member as if its last message had arrived one election timeout ago.
			last = contact{at: d.now - d.timeouts(1), realAt: d.realNow - d.timeouts(1)}
			d.peer(id).workedAt = d.now
		}
		d.contacts[id] = last
	}
	maps.DeleteFunc(d.peers, func(id uint64, _ *peerHealth) bool { return !slices.Contains(r.members, id) })
	d.sendSoon()
}

func (d *detector) roleChanged() { d.roleSince = d.now }

// becameLeader is called when this member becomes the leader. It discards what the detector knows
// from earlier terms about the entries that the other members have stored.
func (d *detector) becameLeader() {
	for _, id := range d.roster.members {
		d.peer(id).stored = unknownLag
	}
}

func (d *detector) connectionOpened(id uint64) {
	d.peer(id).closedAt = never
	d.sendSoon()
}

// connectionClosed is called when the connection to a member was closed. It discards the evidence
// that the member works, because the member's process has probably ended. Otherwise, the member
// would count as working for two more election timeouts ([workLimit]).
func (d *detector) connectionClosed(id uint64) {
	p := d.peer(id)
	p.closedAt = d.now
	p.probeAt = never
	p.stored = unknownLag
	d.checkSoon()
}

// hasJustClosed reports whether the connection to the member p was closed less than one heartbeat
// interval ago. A message that arrives during this time was probably sent before the connection was
// closed.
func (d *detector) hasJustClosed(p *peerHealth) bool {
	return d.now-p.closedAt < int64(d.heartbeatInterval)
}

// messageReceived records a message of any kind.
func (d *detector) messageReceived(from uint64) {
	_, known := d.contacts[from]
	if known || len(d.contacts) < maxPeers {
		d.contacts[from] = contact{at: d.now, realAt: d.realNow}
	}
}

// appendReceived records that log entries or forwarded commands have arrived from a member. This
// proves that the connection for such messages, the Append channel, is not blocked.
func (d *detector) appendReceived(from uint64) { d.peer(from).appendAt = d.now }

func (d *detector) pingReceived(from uint64) {
	p := d.peer(from)
	wasBlocked := !d.within(workLimit, p.appendAt)
	if wasBlocked {
		d.checkSoon()
	}
	p.appendAt = d.now
}

func (d *detector) noticeReceived(from uint64, m noticeMessage) {
	p := d.peer(from)
	p.notice = m.condition
	p.applied = m.applied
	p.noticeAt = d.now
}

// probeReceived records that a probe has arrived. reports contains the health report of the sender,
// and the reports of other members that the sender relays.
func (d *detector) probeReceived(from uint64, reports []report) {
	if p := d.peer(from); !d.hasJustClosed(p) {
		p.probeAt = d.now
	}
	for _, r := range reports {
		author := d.peer(r.member)
		if r.member == d.id || !r.newerThan(&author.report) {
			continue
		}
		restarted := r.incarnation != author.report.incarnation
		linksChanged := !slices.Equal(r.receivesFrom, author.report.receivesFrom)
		mayLackOwnProbe := restarted || linksChanged
		if r.member == from && mayLackOwnProbe {
			d.sendSoon()
		}
		author.report = r
	}
	d.checkSoon()
}

// newerThan reports whether r is newer than old. If the member has restarted between the two
// reports, newerThan compares their times, because the report numbers start again after a restart.
func (r *report) newerThan(old *report) bool {
	if r.incarnation != old.incarnation {
		return r.at > old.at
	}
	return r.number > old.number
}

// wantsAck reports whether the failure detector needs to see the given follower's next
// acknowledgement; see ackReceived. For an up-to-date follower, two acknowledgements per heartbeat
// interval are enough.
func (d *detector) wantsAck(from uint64) bool {
	p := d.peer(from)
	isCurrent := d.now-p.stored.currentAsOf < int64(d.heartbeatInterval/2)
	return !isCurrent && !d.hasJustClosed(p)
}

// ackReceived records how much of this leader's log a follower has stored. The arguments are the
// follower's ID, the last index that it has stored, and the leader's current commit index.
func (d *detector) ackReceived(from, stored, commit uint64) {
	d.peer(from).stored.observe(stored, commit, d.now)
}
