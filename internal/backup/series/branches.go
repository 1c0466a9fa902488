package series

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"
)

// Branches contains the series of one cluster, in the order of their branches.
//
// A cluster that starts with an old copy of its data keeps its ID, but uses log indexes again for other
// entries. Its leader then starts the next branch, so that the objects of two logs are never combined.
type Branches []*Series

func (b Branches) search(branch int) (int, bool) {
	return slices.BinarySearchFunc(b, branch, func(s *Series, branch int) int { return cmp.Compare(s.Branch, branch) })
}

// Get returns the backups that have the given branch number; see [Branches]. If there are none, it returns an empty [Series].
func (b Branches) Get(branch int) *Series {
	if i, found := b.search(branch); found {
		return b[i]
	}
	return &Series{Branch: branch}
}

// Latest returns the non-empty [Series] of backups with the highest branch number, or an empty Series if there is none.
func (b Branches) Latest() *Series {
	for _, s := range slices.Backward(b) {
		if !s.Empty() {
			return s
		}
	}
	return &Series{}
}

// ErrConcurrent means that two copies of the cluster have both stored backups for the requested time, so the user must select the backups
// of one copy; see [Branches].
var ErrConcurrent = errors.New("two copies of the cluster have stored backups at the same time")

// MaxSilence is used to decide whether a copy of a cluster still runs; see [Branches]. The copy is assumed to have stopped if its newest
// backup object is older than MaxSilence.
const MaxSilence = 10 * time.Minute

// At returns the [Series] to which the cluster wrote its backups at the given time, or the latest Series if at is zero. b must not contain
// an empty Series.
func (b Branches) At(at time.Time) (*Series, error) {
	i := len(b) - 1
	for i > 0 && !at.IsZero() && b[i].start().After(at) {
		i--
	}
	s := b[i]
	end := s.Newest().To
	moment := end
	if !at.IsZero() && at.Before(end) {
		moment = at
	}
	for _, earlier := range b[:i] {
		if s.overlaps(earlier) && moment.Sub(earlier.Newest().To) < MaxSilence {
			return nil, fmt.Errorf("%w: %s and %s", ErrConcurrent, earlier.ID(), s.ID())
		}
	}
	if i < len(b)-1 && at.Sub(end) > tolerance {
		return nil, &LimitError{Cause: errors.New("the backups have a gap, after which the cluster ran with an old copy of its data"), Last: end}
	}
	return s, nil
}

// overlaps reports whether the backups in s began before the backups in earlier had ended. If so, two copies of the cluster ran at the same
// time.
func (s *Series) overlaps(earlier *Series) bool { return earlier.Newest().To.After(s.start()) }

// Since starts at the given [Series], and divides it and all Series with a higher branch number into two groups. The first result contains
// the given Series and its successors: each began after the previous one had ended. The second result contains the backups of cluster
// copies that ran in parallel: each began while a Series of the first group still received backups.
func (b Branches) Since(first *Series) (sequence, copies Branches) {
	sequence = Branches{first}
	for _, s := range b {
		switch {
		case s.Branch <= first.Branch:
		case slices.ContainsFunc(sequence, s.overlaps):
			copies = append(copies, s)
		default:
			sequence = append(sequence, s)
		}
	}
	return sequence, copies
}

// ID returns CLUSTER.BRANCH.
func (s *Series) ID() string { return fmt.Sprintf("%v.%d", s.Cluster, s.Branch) }

// start returns the time of the first object.
func (s *Series) start() time.Time {
	if len(s.Fulls) == 0 {
		return s.Logs[0].From
	}
	if len(s.Logs) > 0 && s.Logs[0].Last < s.Fulls[0].Last {
		return s.Logs[0].From
	}
	return s.Fulls[0].From
}

// Follows reports whether the backups in b began when the backups in earlier had ended, as they do if the cluster of b was restored to
// replace the other cluster. The result is false for a copy that ran at the same time as the original.
func (b Branches) Follows(earlier Branches) bool {
	began := b[0].start()
	earlierEnd := earlier.Latest().Newest().To
	isNewer := began.After(earlier[0].start()) && b.Latest().Newest().To.After(earlierEnd)
	return isNewer && earlierEnd.Sub(began) < MaxSilence
}
