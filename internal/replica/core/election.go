package core

import (
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/concord-kv/concord/internal/cluster/channel"
	"github.com/concord-kv/concord/internal/sys/backoff"
)

// election decides when this member campaigns. It replaces the raft library's election timer, so
// that the random timeouts come from this struct's own generator instead of a global one.
type election struct {
	random uint64 // state of the random number generator

	// The election timer expires at timerStart + timeout, on the clock Core.runTime. The timeout is
	// random, between 1 and 2 times ElectionTimeout. The timer restarts at each contact with a
	// leader, and when this member's term or role changes.
	timeout, timerStart int64

	// campaignAt is when this member plans to campaign without waiting for the election timeout. It
	// is 0 if there is no such plan, or if a leader is known.
	campaignAt int64
	// attempts counts the campaigns that started before the election timeout. The delay between
	// them doubles with each attempt, up to that timeout.
	attempts int

	// lostLeader is the ID of the leader whose connection was closed. Messages that it sent earlier
	// may still arrive. They are ignored until the time lostUntil.
	lostLeader uint64
	lostUntil  int64

	// replayTo is the commit index at startup. The member does not campaign until it has applied
	// this index: it could not serve requests yet, and campaigning makes raft read all unapplied
	// entries.
	replayTo uint64

	leaderlessSince int64  // when this member started, or last lost its leader
	lastLeader      uint64 // the last leader that this member has known, also while there is none
}

// startElections schedules this member's first election attempt after its start. The attempt begins
// with a pre-vote, so it does not disturb an existing leader.
func (c *Core) startElections(seed uint64) {
	c.election.random = seed
	c.election.leaderlessSince = c.now
	c.election.replayTo = c.storage.startCommit
	c.resetElectionTimeout()
	// The previous process may have granted a lease. That holds even if the snapshot names no other
	// voter, because the log may add some.
	if c.options.ReadLease && c.storage.last > 1 {
		c.promiseLease(c.leaseDuration())
	}
	if c.conf.isOnlyVoter(c.id) {
		c.election.campaignAt = max(c.now, 1)
		return
	}
	// The voters take turns, to avoid a split vote.
	wait := (1 + c.campaignOrder(raft.None)) * int64(c.options.HeartbeatInterval)
	c.election.campaignAt = c.now + wait + c.randomUpTo(int64(c.options.HeartbeatInterval)/2)
}

// randomUpTo returns a random number from 1 to n. Source: splitmix64, Steele, Lea and
// Flood, "Fast Splittable Pseudorandom Number Generators", OOPSLA 2014.
func (c *Core) randomUpTo(n int64) int64 {
	c.election.random += 0x9e3779b97f4a7c15
	z := c.election.random
	z = (z ^ z>>30) * 0xbf58476d1ce4e5b9
	z = (z ^ z>>27) * 0x94d049bb133111eb
	return 1 + int64((z^z>>31)%uint64(n))
}

func (c *Core) resetElectionTimeout() {
	timeout := int64(c.options.ElectionTimeout)
	c.election.timeout = timeout + c.randomUpTo(timeout)
	c.election.timerStart = c.runTime()
}

func (c *Core) leaderTimedOut() bool {
	return c.runTime()-c.election.timerStart >= int64(c.options.ElectionTimeout)
}

func (c *Core) checkElectionTimeout() {
	if c.isLeader() || c.replaying() {
		return
	}
	expired := c.runTime()-c.election.timerStart >= c.election.timeout
	if !expired || !c.conf.isVoter(c.id) {
		return
	}
	c.election.timerStart = c.runTime()
	c.state.Campaign = "no leader was heard within the election timeout"
	c.campaign()
}

// peerUp is called when a connection to peer was opened. If peer is the leader, this member resends
// its pending commands and reads.
func (c *Core) peerUp(peer uint64) {
	c.detector.ConnectionOpened(peer)
	if peer == c.election.lostLeader {
		c.election.lostLeader = raft.None
	}
	if peer == c.state.Leader {
		c.queue.resendAt = c.now
		c.reads.sentAt = min(c.reads.sentAt, c.now-int64(c.options.HeartbeatInterval))
	}
}

// peerDown handles a closed connection. If the peer is the leader, it has probably stopped, so this
// member campaigns without waiting for the election timeout.
func (c *Core) peerDown(peer uint64) {
	c.detector.ConnectionClosed(peer)
	c.observeRaft()
	followsPeer := peer == c.state.Leader && peer != c.id
	if !followsPeer || !c.conf.isVoter(c.id) {
		return
	}
	c.state.Campaign = "the connection to the previous leader was closed"
	c.election.lostLeader = peer
	c.election.lostUntil = c.now + int64(c.options.HeartbeatInterval)
	_ = c.node.ForgetLeader()
	c.observeRaft()
	// Schedule an early campaign. It is harmless if the leader still runs, because members that can
	// reach the leader ignore the pre-vote.
	c.election.campaignAt = c.now + c.campaignTurn(peer)
	c.election.attempts = 0
	c.checkCampaign()
}

// campaignOrder returns this member's position in the sequence of campaigns after a leader failure.
// Voters campaign in ID order, starting after the failed leader, to avoid a split vote.
func (c *Core) campaignOrder(lost uint64) (position int64) {
	for _, v := range c.conf.state.GetVoters() {
		if v != lost && v-lost < c.id-lost { // IDs smaller than lost wrap around
			position++
		}
	}
	return position
}

// campaignTurn returns how long this member lets the voters before it in campaignOrder campaign.
func (c *Core) campaignTurn(lost uint64) int64 {
	return c.campaignOrder(lost) * int64(c.options.HeartbeatInterval) / 2
}

// checkCampaign starts a planned early election, which does not wait for the election timeout. The
// election starts when the time c.election.campaignAt has come, or immediately if this member is
// the only voter.
func (c *Core) checkCampaign() {
	if c.election.campaignAt == 0 || c.replaying() {
		return
	}
	isOnlyVoter := c.conf.isOnlyVoter(c.id)
	if isOnlyVoter && c.state.Role != Follower {
		return // its vote for itself is not durable yet
	}
	if !isOnlyVoter && c.now < c.election.campaignAt {
		return
	}
	c.election.campaignAt = 0
	c.observeRaft()
	if c.isLeader() || !c.conf.isVoter(c.id) {
		return
	}
	c.campaign()
	isPostponed := c.election.campaignAt != 0
	if !isPostponed {
		c.planRetry()
	}
}

// These durations, in election timeouts, delay the campaign of a voter that would be a bad leader.
const (
	CampaignDelay = 4  // how long a voter that would be a bad leader waits before it campaigns
	resignMemory  = 20 // how long a member counts as a bad leader after it has resigned; see State.Resigned
)

// campaign starts an election, or postpones it until this member's promise has ended. A voter that
// would be a bad leader first gives the others time to win.
func (c *Core) campaign() {
	if !c.mayElect(c.id) {
		c.election.campaignAt = c.promise.until + c.campaignTurn(c.promise.leader)
		return
	}
	if c.wouldBeBadLeader() {
		_ = c.node.ForgetLeader()
		c.observeRaft()
		// Delay the campaign only for a limited time, because this voter may be the only one with a
		// complete log.
		if c.now-c.election.leaderlessSince < CampaignDelay*int64(c.options.ElectionTimeout) {
			return
		}
	}
	_ = c.node.Campaign()
}

// wouldBeBadLeader reports whether this voter should let others campaign first.
func (c *Core) wouldBeBadLeader() bool {
	if c.conf.isOnlyVoter(c.id) {
		return false
	}
	// Check whether this member has recently resigned as leader. If so, it may still be isolated or
	// unable to commit; see [Core.checkLeadership].
	hasResigned := c.state.Resigned != 0 && c.now-c.state.Resigned < resignMemory*int64(c.options.ElectionTimeout)
	if hasResigned {
		return true
	}
	// Let others campaign first if this voter is not eligible to lead, but another one is. An
	// eligible voter has no fault and can reach a majority.
	return !c.detector.OwnCondition().Eligible && c.detector.KnowsEligibleVoter()
}

// planRetry schedules the next campaign, in case this one fails.
func (c *Core) planRetry() {
	c.election.attempts++
	// Double the delay with each attempt, so that voters with slow disks have time to save their
	// votes.
	wait := int64(backoff.Doubled(c.options.HeartbeatInterval, int64(c.election.attempts), c.options.ElectionTimeout))
	if wait < int64(c.options.ElectionTimeout) {
		// Voters retry in the order of their IDs. With random delays, two would often retry in the
		// same tick and split the vote again.
		c.election.campaignAt = c.now + wait + c.campaignOrder(raft.None)*wait/4
	}
}

// replaying reports whether this member must still apply entries that were committed before the
// process started.
func (c *Core) replaying() bool { return c.state.Applied < c.election.replayTo }

// replayDone is called when this member has applied all entries that were committed before its
// process started. It restarts the election timers, because the member could not campaign until
// now.
func (c *Core) replayDone() {
	c.detector.CheckSoon()
	c.resetElectionTimeout()
	if !c.conf.isOnlyVoter(c.id) && c.election.campaignAt != 0 {
		c.election.campaignAt = max(c.election.campaignAt, c.now+c.campaignTurn(raft.None))
	}
	c.checkCampaign()
}

// checkLeader makes a learner or removed member forget its leader after a timeout. Otherwise, its
// calls would wait for a dead leader forever. Voters do not need this check, because they forget
// the leader when they start an election.
func (c *Core) checkLeader() {
	hasOtherLeader := c.state.Leader != raft.None && c.state.Leader != c.id
	if hasOtherLeader && !c.conf.isVoter(c.id) && c.leaderTimedOut() {
		_ = c.node.ForgetLeader()
		c.observeRaft()
	}
}

// checkLeaderless returns ErrNoLeader to the waiting requests if there was no leader
// for NoLeaderTimeout.
func (c *Core) checkLeaderless() {
	if c.state.Leader != raft.None || c.now-c.election.leaderlessSince < int64(c.options.NoLeaderTimeout) {
		return
	}
	c.state.Leaderless = true
	c.failUnsentGroups(ErrNoLeader)
	c.failReads(ErrNoLeader)
	c.failPendingChange(ErrNoLeader)
}

// transferLeader transfers leadership to peer, or to the best successor if peer is 0. A follower
// forwards the request to the leader.
func (c *Core) transferLeader(peer uint64) {
	c.observeRaft()
	if !c.isLeader() {
		if c.state.Leader != raft.None {
			c.sendPayload(c.state.Leader, channel.Control, transferMessage{term: c.state.Term, newLeader: peer}.encode())
		}
		return
	}
	if peer == raft.None {
		peer, _ = c.successor()
	}
	if peer == c.id || !c.conf.isVoter(peer) {
		return
	}
	// End the read lease for the rest of the term. Even if the leadership transfer seems to fail,
	// its MsgTimeoutNow may arrive late and make the peer the leader.
	c.lease.ended = true
	c.state.LeaseUntil = 0
	c.tenure.target = peer
	c.node.TransferLeader(peer)
	c.observeRaft()
}

func (c *Core) receiveTransfer(m transferMessage) {
	if c.leadsTerm(m.term) {
		c.transferLeader(m.newLeader)
	}
}

// campaignTransfer is the value of Message.Context with which the raft library marks the vote
// requests of a leadership transfer.
const campaignTransfer = "CampaignTransfer"

// mayVote reports whether to process a vote request. It returns false if a vote could break a
// leader's read lease.
func (c *Core) mayVote(m *raftpb.Message) bool {
	if m.GetTerm() < c.state.Term {
		return true // raft refuses it
	}
	if string(m.GetContext()) == campaignTransfer {
		return true // the leader has ended its read lease
	}
	// This includes requests of the current term: any message can raise the term during a promise.
	if !c.mayElect(m.GetFrom()) {
		return false
	}
	followsLeader := c.state.Leader != raft.None && !c.isLeader()
	leaderHasEnded := c.leaderTimedOut() || m.GetFrom() == c.state.Leader
	if followsLeader && leaderHasEnded && m.GetTerm() > c.state.Term {
		// The raft library ignores vote requests while it knows a leader, so make it forget the old
		// one.
		_ = c.node.ForgetLeader()
	}
	return true
}
