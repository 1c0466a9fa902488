package series

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"
)

// Branches contains the backups of one cluster, with one [Series] per branch, in branch order.
//
// A branch is one version of the Raft log. A cluster that restarts from an old copy of its data
// keeps its ID, but writes new entries at old indexes. Its leader then starts a new branch, so that
// backups of the two logs are never mixed.
type Branches []*Series

func (b Branches) search(branch int) (int, bool) {
	return slices.BinarySearchFunc(b, branch, func(s *Series, branch int) int { return cmp.Compare(s.Branch, branch) })
}

// Get returns the backups of the branch with the given number, or an empty [Series]. A new branch
// begins when a cluster restarts from an old copy of its data; see [Branches].
func (b Branches) Get(branch int) *Series {
	if i, found := b.search(branch); found {
		return b[i]
	}
	return &Series{Branch: branch}
}

// Latest returns the newest [Series] in b that contains a backup. If there is none, it returns an
// empty Series.
func (b Branches) Latest() *Series {
	for _, s := range slices.Backward(b) {
		if !s.Empty() {
			return s
		}
	}
	return &Series{}
}

// ErrConcurrent means that two copies of the cluster have both stored backups for the requested
// time, so the user must select the backups of one copy; see [Branches].
var ErrConcurrent = errors.New("two copies of the cluster have stored backups at the same time")

// MaxSilence is the time without a new backup file after which a cluster is assumed to have
// stopped. It is used to find out whether a clone of a cluster still runs; see [Branches].
const MaxSilence = 10 * time.Minute

// At returns the backup [Series] to which the cluster was writing at the given time. The zero time
// selects the latest Series. Every Series in b must contain a backup.
func (b Branches) At(at time.Time) (*Series, error) {
	i := len(b) - 1
	for i > 0 && !at.IsZero() && b[i].Start().After(at) {
		i--
	}
	s := b[i]
	end := s.Newest().To
	moment := end
	if !at.IsZero() && at.Before(end) {
		moment = at
	}
	for _, earlier := range b[:i] {
		if s.Overlaps(earlier) && moment.Sub(earlier.Newest().To) < MaxSilence {
			return nil, fmt.Errorf("%w: %s and %s", ErrConcurrent, earlier.ID(), s.ID())
		}
	}
	if len(s.Fulls) == 0 {
		return nil, &LimitError{Cause: errors.New("there is no full backup before the uploaded log entries"), Last: b[:i].lastRestorable()}
	}
	if i < len(b)-1 && at.Sub(end) > tolerance {
		gap := errors.New("the backups have a gap, after which the cluster may have run with an old copy of its data")
		return nil, &LimitError{Cause: gap, Last: end}
	}
	return s, nil
}

// lastRestorable returns the end of the newest period that can be restored, or the zero time.
func (b Branches) lastRestorable() time.Time {
	for _, s := range slices.Backward(b) {
		if periods, _ := s.Periods(); len(periods) > 0 {
			return periods[len(periods)-1].To
		}
	}
	return time.Time{}
}

// Overlaps reports whether the backups in s began before those of an earlier Series had ended. If
// so, two copies of the cluster ran at the same time.
func (s *Series) Overlaps(earlier *Series) bool { return earlier.Newest().To.After(s.Start()) }

// Since returns the given Series of backups and all later ones, in two lists. A Series that a clone
// of the cluster wrote while the original was running is in copies. The others are in sequence.
func (b Branches) Since(first *Series) (sequence, copies Branches) {
	sequence = Branches{first}
	for _, s := range b {
		switch {
		case s.Branch <= first.Branch:
		case slices.ContainsFunc(sequence, s.Overlaps):
			copies = append(copies, s)
		default:
			sequence = append(sequence, s)
		}
	}
	return sequence, copies
}

// ID returns CLUSTER.BRANCH.
func (s *Series) ID() string { return fmt.Sprintf("%v.%d", s.Cluster, s.Branch) }

// Start returns the time of the first object. s must not be empty.
func (s *Series) Start() time.Time {
	if len(s.Fulls) == 0 {
		return s.Logs[0].From
	}
	if len(s.Logs) > 0 && s.Logs[0].Last < s.Fulls[0].Last {
		return s.Logs[0].From
	}
	return s.Fulls[0].From
}

// Follows reports whether this cluster's backups start after those of the earlier cluster have
// ended, as after a restore. An overlap shorter than MaxSilence is tolerated.
func (b Branches) Follows(earlier Branches) bool {
	began := b[0].Start()
	earlierEnd := earlier.Latest().Newest().To
	isNewer := began.After(earlier[0].Start()) && b.Latest().Newest().To.After(earlierEnd)
	return isNewer && earlierEnd.Sub(began) < MaxSilence
}
