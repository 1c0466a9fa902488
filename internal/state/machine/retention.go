package machine

import (
	"math"
	"slices"
	"time"

	"github.com/concord-kv/concord/internal/sys/bounds"
	"github.com/concord-kv/concord/kv"
)

// recordOverhead is the size in bytes that writtenBytes counts for the metadata of a key version.
const recordOverhead = 64

const (
	maxSamples  = 256     // released versions cannot read more
	sampleBytes = 4 << 20 // written bytes after which a new sample is added
	sampleTime  = 2000    // milliseconds after which a new sample is added
)

// revisionSample records the store's revision at one point in time.
type revisionSample struct {
	time     kv.Time
	revision kv.Revision
	// The total size in bytes of all key versions written up to this revision.
	written int64
}

func (x revisionSample) isRecent(now kv.Time, written int64) bool {
	return written-x.written < sampleBytes && now-x.time < sampleTime
}

// revisionSamples records the time and the total bytes written at selected revisions, for
// compactions and for reads by time. Snapshots contain the samples, but the state hash does not,
// and no command reads them. So members of different versions may select different revisions.
type revisionSamples struct {
	list []revisionSample
}

// add stores a sample of the current revision and time, if the revision has changed.
func (s *revisionSamples) add(now kv.Time, rev kv.Revision, written int64) {
	n := len(s.list)
	if n > 0 && rev == s.list[n-1].revision {
		return
	}
	// If the second-to-last sample is still recent, overwrite the last one instead of growing the
	// list. Do not just drop the new sample: if writes stop now, the newest revision would never
	// get one.
	if n > 1 && s.list[n-2].isRecent(now, written) {
		s.list[n-1] = revisionSample{time: now, revision: rev, written: written}
		return
	}
	s.list = append(s.list, revisionSample{time: now, revision: rev, written: written})
	if len(s.list) > bounds.RevisionSamples.Or(maxSamples) {
		s.dropLeastUseful()
	}
}

// dropLeastUseful drops the sample that leaves the smallest gap. The first and the last one stay.
//
// The list consists of 128 such gaps. If each had a relative size above 1/4, they would together
// span more than a year or a TiB. This gives the bounds in docs/reference/limits.md.
func (s *revisionSamples) dropLeastUseful() {
	drop, smallest := 1, math.Inf(1)
	for i := 1; i < len(s.list)-1; i++ {
		if gap := s.relativeGap(s.list[i-1], s.list[i+1]); gap < smallest {
			drop, smallest = i, gap
		}
	}
	s.list = slices.Delete(s.list, drop, drop+1)
}

// relativeGap returns the distance between two samples, as a share of their distance from the
// newest sample. It measures time and bytes, and returns the greater share.
func (s *revisionSamples) relativeGap(from, to revisionSample) float64 {
	oldest, newest := s.list[0], s.list[len(s.list)-1]
	// The compaction uses the oldest samples. The cap on the age keeps them close together.
	age := min(newest.time-to.time, (newest.time-oldest.time)/4)
	// Without the constants, the last seconds and megabytes would take most of the samples.
	inTime := float64(to.time-from.time) / float64(age+4*sampleTime)
	inBytes := float64(to.written-from.written) / float64(newest.written-to.written+4*sampleBytes)
	return max(inTime, inBytes)
}

// at estimates the store's revision at time t from the (time, revision) pairs in s. It uses the
// newest pair at or before t, and returns 0 if there is none.
func (s *revisionSamples) at(t kv.Time) (rev kv.Revision) {
	for _, x := range s.list {
		if x.time <= t {
			rev = x.revision
		}
	}
	return rev
}

// within returns the revision at which to compact, so that the remaining history fits into the
// given number of bytes. It picks the oldest such revision in s.list, or else the current revision.
// It returns 0 if the history already fits.
func (s *revisionSamples) within(bytes, written int64, current kv.Revision) kv.Revision {
	if len(s.list) == 0 || written-s.list[0].written <= bytes {
		return 0
	}
	for _, x := range s.list {
		if written-x.written <= bytes {
			return x.revision
		}
	}
	return current
}

func (s *revisionSamples) dropBefore(rev kv.Revision) {
	s.list = slices.DeleteFunc(s.list, func(x revisionSample) bool { return x.revision < rev })
}

func (s *revisionSamples) copy() revisionSamples { return revisionSamples{list: slices.Clone(s.list)} }

// Retention returns the maximum age and size of the old key versions that the store retains before
// it compacts them. The maximum size is the greater of [Settings.HistoryBytes] and the size of the
// current keys.
func (m *Machine) Retention() (age time.Duration, bytes int64) {
	s := m.config.Load().settings
	m.storeMu.RLock()
	live := m.store.Stats().LiveBytes
	m.storeMu.RUnlock()
	return s.Retention, max(s.HistoryBytes, live)
}

// RevisionAt estimates the revision at time t from samples of past revisions. It returns the newest
// sample that is not after t, or 0 if there is none.
func (m *Machine) RevisionAt(t kv.Time) kv.Revision {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.shared.history.at(t)
}

// RevisionWithin returns the revision at which to compact, so that at most the given number of
// bytes of history remain. The result is approximate, because sizes are recorded only for some
// revisions. It is 0 if the history is small enough already.
func (m *Machine) RevisionWithin(bytes int64) kv.Revision {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.shared.history.within(bytes, m.shared.published.writtenBytes, m.store.Revision())
}

// CompactRevision returns the oldest readable revision, or 0 before the first compaction.
func (m *Machine) CompactRevision() kv.Revision {
	m.storeMu.RLock()
	defer m.storeMu.RUnlock()
	return m.store.CompactRevision()
}
