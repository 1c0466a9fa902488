package core

import (
	"cmp"
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/tracker"

	"github.com/concord-kv/concord/internal/replica/detector"
)

// This file contains the ranking that selects the target of each automatic leadership transfer.

// Standing describes how suitable a voter is as the next leader. Voters are compared field by
// field, and earlier fields take precedence.
type Standing struct {
	responds bool // it has sent a message within the last election timeout
	grade    detector.Grade
	stays    bool // it has announced no departure
	keepsUp  bool // see detector.KeepsUp
	// Pause is the remaining time before the leader may start an optional leadership transfer to
	// this voter, for example because of a faster disk.
	Pause      time.Duration
	fasterDisk bool // see diskComparison
	// Rank orders the voters as targets of a leadership transfer; the lowest rank is preferred.
	// [Core.Peers] does not set this field. Its caller must set it from [Config.Rank].
	Rank  int
	match uint64 // the last index that it has acknowledged
}

// Compare ranks two voters as candidates for the leadership. The result is positive if s is the
// better candidate, and negative if it is the worse one.
func (s Standing) Compare(other Standing) int {
	return cmp.Or(slices.Compare(s.key(), other.key()), cmp.Compare(s.match, other.match))
}

// key returns the sort key that ranks a voter as a possible leader. Earlier elements take
// precedence, and higher values are better. The key omits s.match, the voter's last acknowledged
// log index.
func (s Standing) key() []int64 {
	return []int64{
		oneIf(s.responds),
		int64(s.grade),
		oneIf(s.stays),
		oneIf(s.keepsUp),
		-int64(s.Pause), // it is longer for a voter that has lost the leadership more often
		oneIf(s.fasterDisk),
		-int64(s.Rank),
	}
}

func (c *Core) standing(id uint64, pr *tracker.Progress) Standing {
	return Standing{
		responds:   c.detector.SilentFor(id) < c.options.ElectionTimeout,
		grade:      c.detector.GradeOf(id),
		stays:      c.detector.DepartureOf(id) == detector.Staying,
		keepsUp:    c.detector.KeepsUp(id),
		Pause:      c.detector.RemainingPause(id),
		fasterDisk: c.comparison.isFaster(id),
		match:      pr.Match,
	}
}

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

// observeLeader checks whether the leader has changed. If so, it records a failure of the previous
// leader in its [detector.setbacks], unless that leader had announced its shutdown or removal.
func (c *Core) observeLeader() {
	previous, current := c.election.lastLeader, c.state.Leader
	if current == raft.None || current == previous {
		return
	}
	c.election.lastLeader = current
	if previous != raft.None && c.detector.DepartureOf(previous) == detector.Staying {
		c.recordSetback(previous)
	}
}

func (c *Core) recordSetback(id uint64) {
	c.detector.AddSetback(id)
	if id == c.id {
		c.state.LeadAfter = c.now + int64(c.detector.RemainingPause(id))
	}
}
