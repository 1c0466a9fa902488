package replica

import (
	"maps"
	"slices"
)

// This file contains the inputs of the detector about the time, the configuration and the other members.

// setTime sets both clocks. paused is the total time for which this process was paused.
func (d *detector) setTime(now, paused int64) {
	d.realNow = now
	d.now = now - paused
}

// setRoster follows a change of the configuration, and forgets all senders that are not members. A new member is
// recorded as if its last message had arrived one election timeout ago.
func (d *detector) setRoster(r roster) {
	d.roster = r
	old := d.contacts
	d.contacts = map[uint64]contact{}
	for _, id := range r.members {
		last, ok := old[id]
		if !ok {
			last = contact{at: d.now - d.timeouts(1), realAt: d.realNow - d.timeouts(1)}
			d.peer(id).workedAt = d.now
		}
		d.contacts[id] = last
	}
	maps.DeleteFunc(d.peers, func(id uint64, _ *peerHealth) bool { return !slices.Contains(r.members, id) })
	d.sendSoon()
}

// roleChanged records that the term or the role of this member has changed.
func (d *detector) roleChanged() { d.roleSince = d.now }

// becameLeader discards the acknowledgements of an earlier term.
func (d *detector) becameLeader() {
	for _, id := range d.roster.members {
		d.peer(id).stored = unknownLag
	}
}

func (d *detector) connectionOpened(id uint64) {
	d.peer(id).closedAt = never
	d.sendSoon()
}

// connectionClosed discards the evidence that a member works. Its process has probably ended, and it must not count for
// another workLimit.
func (d *detector) connectionClosed(id uint64) {
	p := d.peer(id)
	p.closedAt = d.now
	p.probeAt = never
	p.stored = unknownLag
	d.checkSoon()
}

// hasJustClosed reports whether a message that arrives now was probably sent before the connection was closed.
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

// appendReceived records log entries or forwarded commands. They use the same channel as a ping, and replace it.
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

// probeReceived records a probe with the report of its sender, and the reports that the sender passes on.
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

// newerThan reports whether r replaces old. Numbers restart with the member, so only the time orders two incarnations.
func (r *report) newerThan(old *report) bool {
	if r.incarnation != old.incarnation {
		return r.at > old.at
	}
	return r.number > old.number
}

// wantsAck reports whether the leader should pass the next acknowledgement of a member to ackReceived. While the member
// keeps up, two per heartbeat interval are enough.
func (d *detector) wantsAck(from uint64) bool {
	p := d.peer(from)
	isCurrent := d.now-p.stored.currentAsOf < int64(d.heartbeatInterval/2)
	return !isCurrent && !d.hasJustClosed(p)
}

// ackReceived records that a member has stored the log of this leader up to an index, while commit is the commit index.
func (d *detector) ackReceived(from, stored, commit uint64) {
	d.peer(from).stored.observe(stored, commit, d.now)
}
