package replica

import (
	"cmp"
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/tracker"
)

// This file contains the ranking that selects the target of each automatic leadership transfer.

// Standing is the place of a voter in the leader's ranking. The fields are in the order of their importance.
type Standing struct {
	responds bool // it has sent a message within the last election timeout
	grade    grade
	stays    bool // it has announced no departure
	keepsUp  bool // it can get the whole log before a transfer times out
	// Pause is the time for which a voluntary transfer to the voter must still wait.
	Pause      time.Duration
	fasterDisk bool // see diskComparison
	// Rank is the result of [Config.Rank]. The lowest is the best. [Core.Peers] leaves it to its caller.
	Rank  int
	match uint64 // the last index that it has acknowledged
}

// Compare returns a positive number if s is the better leader, and a negative number if other is.
func (s Standing) Compare(other Standing) int {
	return cmp.Or(slices.Compare(s.key(), other.key()), cmp.Compare(s.match, other.match))
}

// key returns the fields that precede match as numbers, of which the higher is the better.
func (s Standing) key() []int64 {
	return []int64{
		oneIf(s.responds),
		int64(s.grade),
		oneIf(s.stays),
		oneIf(s.keepsUp),
		oneIf(s.Pause == 0),
		oneIf(s.fasterDisk),
		-int64(s.Rank),
	}
}

func (c *Core) standing(id uint64, pr *tracker.Progress) Standing {
	const maxLag = 1024
	return Standing{
		responds:   c.detector.silentFor(id) < c.options.ElectionTimeout,
		grade:      c.detector.gradeOf(id),
		stays:      c.detector.departureOf(id) == Staying,
		keepsUp:    pr.State == tracker.StateReplicate && pr.Match+maxLag >= c.state.Commit,
		Pause:      c.detector.remainingPause(id),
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
			best = id
			standing = s
		}
	})
	return best, standing
}

// observeLeader records a setback for the previous leader, unless it has announced its stop.
func (c *Core) observeLeader() {
	previous, current := c.election.lastLeader, c.state.Leader
	if current == raft.None || current == previous {
		return
	}
	c.election.lastLeader = current
	if previous != raft.None && c.detector.departureOf(previous) == Staying {
		c.recordSetback(previous)
	}
}

func (c *Core) recordSetback(id uint64) {
	c.detector.addSetback(id)
	if id == c.id {
		c.state.LeadAfter = c.now + int64(c.detector.remainingPause(id))
	}
}
