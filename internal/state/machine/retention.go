package machine

import (
	"slices"
	"time"

	"github.com/concord-kv/concord/kv"
)

// recordOverhead is the size in bytes that writtenBytes counts for the metadata of a key version.
const recordOverhead = 64

const (
	maxSamples  = 256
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

// isRecent reports whether the sample x is younger than [sampleTime], and less than [sampleBytes] has been written since x was taken.
func (x revisionSample) isRecent(now kv.Time, written int64) bool {
	return written-x.written < sampleBytes && now-x.time < sampleTime
}

// revisionSamples records the time and the total bytes written at selected revisions. The leader uses it to choose where to compact. It
// is replicated, so a new leader has the same samples.
type revisionSamples struct {
	list []revisionSample
}

// add stores a sample of the current revision and time, if the revision has changed.
func (s *revisionSamples) add(now kv.Time, rev kv.Revision, written int64) {
	n := len(s.list)
	if n > 0 && rev == s.list[n-1].revision {
		return
	}
	// If the second-to-last sample is still recent, overwrite the last one instead of growing the list. Do not just drop the new
	// sample: if writes stop now, the newest revision would never get one.
	if n > 1 && s.list[n-2].isRecent(now, written) {
		s.list[n-1] = revisionSample{time: now, revision: rev, written: written}
		return
	}
	// If the list is full, drop every second sample in its older half.
	if len(s.list) == maxSamples {
		kept := s.list[:0]
		for i, x := range s.list {
			if i >= maxSamples/2 || i%2 == 0 {
				kept = append(kept, x)
			}
		}
		s.list = kept
	}
	s.list = append(s.list, revisionSample{time: now, revision: rev, written: written})
}

// at estimates the store's revision at time t from the (time, revision) pairs in s. It uses the newest pair at or before t, and returns
// 0 if there is none.
func (s *revisionSamples) at(t kv.Time) (rev kv.Revision) {
	for _, x := range s.list {
		if x.time <= t {
			rev = x.revision
		}
	}
	return rev
}

// within returns the revision at which to compact, so that the remaining history fits into the given number of bytes. It picks the
// oldest such revision in s.list, or else the current revision. It returns 0 if the history already fits.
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

// Retention returns the maximum age and size of the old key versions that the store retains before it compacts them. The maximum size is
// the greater of [Settings.HistoryBytes] and the size of the current keys.
func (m *Machine) Retention() (age time.Duration, bytes int64) {
	s := m.config.Load().settings
	m.storeMu.RLock()
	live := m.store.Stats().LiveBytes
	m.storeMu.RUnlock()
	return s.Retention, max(s.HistoryBytes, live)
}

// RevisionAt estimates the revision at time t from samples of past revisions. It returns the newest sample that is not after t, or 0 if
// there is none.
func (m *Machine) RevisionAt(t kv.Time) kv.Revision {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.shared.history.at(t)
}

// RevisionWithin returns the revision at which to compact, so that at most the given number of bytes of history remain. The result is
// approximate, because sizes are recorded only for some revisions. It is 0 if the history is small enough already.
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
