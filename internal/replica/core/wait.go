package core

import (
	"cmp"

	"go.etcd.io/raft/v3"
)

// NextTick returns the time of the next InputTick that the core needs, on the clock of Input.Now. 0
// means that no timer is running: the core then waits only for other inputs. Call NextTick after
// each call of Take.
//
// scheduled is the last result of NextTick if that tick has not happened yet, otherwise 0. NextTick
// returns scheduled again if a change would cost more than one unnecessary tick.
//
// An idle member therefore wakes up for heartbeats only, and an idle cluster of one member does not
// wake up.
func (c *Core) NextTick(scheduled int64) int64 {
	next := c.findNextTick()
	isSoon := scheduled-c.now <= int64(c.options.TickInterval)
	comesEarly := next > scheduled && isSoon
	isUnnecessary := next == 0 || comesEarly
	if scheduled != 0 && isUnnecessary { // keep it anyway
		next = scheduled
	}
	c.nextTick = next
	return next
}

func (c *Core) findNextTick() int64 {
	tick := int64(c.options.TickInterval)
	if at := c.commits.sendAt; at != 0 {
		return min(at, c.lastTick+tick)
	}
	if c.hasShortTimer() {
		return c.lastTick + tick
	}
	next := c.nextPeriodicTick()
	w := &c.writes
	canSaveCommit := w.maxCommit() > w.savedCommit
	willSaveCommit := w.hardState.Commit > w.savedCommit && !c.isRemoved()
	if canSaveCommit || willSaveCommit {
		save := max(c.commitSaveTime()+1, c.lastTick+tick)
		return min(cmp.Or(next, save), save)
	}
	return next
}

// nextPeriodicTick returns when an idle member must next wake up, for example to send a heartbeat.
// It returns 0 if no wake-up is needed.
func (c *Core) nextPeriodicTick() int64 {
	tick, heartbeat := int64(c.options.TickInterval), int64(c.options.HeartbeatInterval)
	if c.isRemoved() && c.state.Leader == raft.None {
		return 0
	}
	if c.isLeader() {
		if c.conf.isOnlyVoter(c.id) && len(c.conf.state.GetLearners()) == 0 {
			return c.emptyCacheAt
		}
		return c.lastTick + tick*int64(c.heartbeatTicks()-c.ticksSinceHeartbeat)
	}
	// Wake up when the election timeout ends, but after two heartbeat intervals at the latest. A
	// late wake-up then reveals that the process was suspended, and that time must not count
	// towards the timeout.
	left := c.election.timeout - (c.runTime() - c.election.timerStart)
	return c.now + min(max(left, tick), 2*heartbeat)
}

// hasShortTimer reports whether the Core needs a tick every TickInterval. It does while the leader
// may change, or while requests, log writes or a log replay are unfinished.
func (c *Core) hasShortTimer() bool {
	needsLeader := c.state.Leader == raft.None && !c.isRemoved()
	leaderMayChange := needsLeader || c.election.campaignAt != 0 || c.conf.transferring
	hasRequests := len(c.queue.groups) > 0 || len(c.reads.pending) > 0
	hasWork := hasRequests || len(c.writes.pending) > 0 || c.replaying()
	return leaderMayChange || hasWork
}

// isRemoved reports whether this member has applied its own removal from the cluster. The removal
// is deliberately forgotten at a restart, because the cluster may still need this member's vote and
// log entries; see logWrites.storableCommit.
func (c *Core) isRemoved() bool { return c.writes.removal != 0 && c.state.Applied >= c.writes.removal }

func (c *Core) heartbeatTicks() int {
	return int(c.options.HeartbeatInterval / c.options.TickInterval)
}

// tickRaft advances the timers of raft, which are used only while this member is the leader.
func (c *Core) tickRaft() {
	c.node.Tick()
	c.ticksSinceHeartbeat++
	if c.ticksSinceHeartbeat == c.heartbeatTicks() {
		c.ticksSinceHeartbeat = 0
		clear(c.rationUsed)
	}
}
