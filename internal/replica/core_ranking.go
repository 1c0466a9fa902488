package replica

import (
	"cmp"
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/tracker"

	"github.com/concord-kv/concord/internal/sys/backoff"
)

// This file contains the ranking that selects the target of each automatic leadership transfer, and the pause that delays
// the voluntary ones: to a faster disk, and to a better placed voter.

// Standing is the place of a voter in the leader's ranking. The fields are in the order of their importance.
type Standing struct {
	responds bool // it has sent a message within the last election timeout
	grade    int64
	stays    bool
	keepsUp  bool // it can get the whole log before a transfer times out
	// Pause is the time for which a voluntary transfer to the voter must still wait.
	Pause      time.Duration
	fasterDisk bool
	// Rank is the result of [Config.Rank]. The lowest is the best. [Core.Peers] leaves it to its caller.
	Rank  int
	match uint64
}

// Compare returns a positive number if s is the better leader, and a negative number if other is.
func (s Standing) Compare(other Standing) int {
	return cmp.Or(slices.Compare(s.key(), other.key()), cmp.Compare(s.match, other.match))
}

func (s Standing) key() []int64 {
	return []int64{oneIf(s.responds), s.grade, oneIf(s.stays), oneIf(s.keepsUp), oneIf(s.Pause == 0), oneIf(s.fasterDisk), -int64(s.Rank)}
}

func (c *Core) standing(id uint64, pr *tracker.Progress) Standing {
	const maxLag = 1024
	return Standing{
		responds:   c.silentFor(id) < c.options.ElectionTimeout,
		grade:      c.grade(id),
		stays:      c.departureOf(id) == Staying,
		keepsUp:    pr.State == tracker.StateReplicate && pr.Match+maxLag >= c.state.Commit,
		Pause:      c.remainingPause(id),
		fasterDisk: c.comparison.isFaster(id),
		match:      pr.Match,
	}
}

// successor returns the best of the other voters, or raft.None if there is no other voter.
func (c *Core) successor() (best uint64, standing Standing) {
	c.node.WithProgress(func(id uint64, _ raft.ProgressType, pr tracker.Progress) {
		if id == c.id || pr.IsLearner || !c.conf.isVoter(id) {
			return
		}
		s := c.standing(id, &pr)
		if c.rank != nil && s.keepsUp { // among voters that lag, only the longest log counts
			s.Rank = c.rank(id)
		}
		if best == raft.None || s.Compare(standing) > 0 {
			best, standing = id, s
		}
	})
	return best, standing
}

// These times are in election timeouts.
const (
	firstPause    = 10 // doubles with each setback
	maxPause      = 600
	setbackMemory = 2 * maxPause // outlasts the pause, or a voter that keeps failing would start again with firstPause
)

// setbacks counts how often a voter has lost the leadership, or has not taken it in a transfer. Without this memory, a voter whose
// link or disk fails again and again would get the leadership back each time, and each failure would cost an election.
// Every member counts for all voters, so the next leader knows them too.
type setbacks struct {
	count  int64
	lastAt int64 // in run time
}

// observeLeader records a setback for the previous leader, unless it has announced its stop.
func (c *Core) observeLeader() {
	previous, current := c.election.lastLeader, c.state.Leader
	if current == raft.None || current == previous {
		return
	}
	c.election.lastLeader = current
	if previous != raft.None && c.departureOf(previous) == Staying {
		c.recordSetback(previous)
	}
}

func (c *Core) recordSetback(id uint64) {
	c.peer(id).setbacks = setbacks{count: c.recentSetbacks(id).count + 1, lastAt: c.runTime()}
	if id == c.id {
		c.state.LeadAfter = c.now + int64(c.remainingPause(id))
	}
}

func (c *Core) recentSetbacks(id uint64) setbacks {
	s := c.peer(id).setbacks
	if s.count == 0 || !c.within(setbackMemory, s.lastAt) {
		return setbacks{lastAt: never}
	}
	return s
}

// remainingPause returns [Standing.Pause]. The pause also begins with each term, so that the leadership cannot circle
// quickly among voters that are slow only while they lead.
func (c *Core) remainingPause(id uint64) time.Duration {
	s, timeout := c.recentSetbacks(id), c.options.ElectionTimeout
	pause := backoff.Doubled(firstPause*timeout, s.count, maxPause*timeout)
	elapsed := time.Duration(c.runTime() - max(s.lastAt, c.contacts.leaderSince))
	return max(0, pause-elapsed)
}
