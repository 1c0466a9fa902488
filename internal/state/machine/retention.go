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

// revisionSample records which revision was current at a cluster time. The field written is the
// total size in bytes of all key versions written up to that revision.
type revisionSample struct {
	time     kv.Time
	revision kv.Revision
	written  int64
}

// isRecent reports whether the sample x is younger than [sampleTime], and less than [sampleBytes] has been written since x was taken.
func (x revisionSample) isRecent(now kv.Time, written int64) bool {
	return written-x.written < sampleBytes && now-x.time < sampleTime
}

// revisionSamples maps times and written bytes to revisions, so that the leader can compact history
// by age and by size. It is replicated, so that each leader has the same samples. If there are too
// many samples, it removes every second sample in the older half.
type revisionSamples struct {
	list []revisionSample
}

// add stores a new sample if the revision has changed. To keep the samples far apart, the new sample replaces the newest one while the
// second-newest sample is still recent; see [revisionSample.isRecent]. Otherwise, add appends the new sample. Because add never drops the
// new sample, the last revision before an idle period always has a sample.
func (s *revisionSamples) add(now kv.Time, rev kv.Revision, written int64) {
	n := len(s.list)
	if n > 0 && rev == s.list[n-1].revision {
		return
	}
	if n > 1 && s.list[n-2].isRecent(now, written) {
		s.list[n-1] = revisionSample{time: now, revision: rev, written: written}
		return
	}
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

// at returns the newest sampled revision that existed at time t, or 0 if there is none.
func (s *revisionSamples) at(t kv.Time) (rev kv.Revision) {
	for _, x := range s.list {
		if x.time <= t {
			rev = x.revision
		}
	}
	return rev
}

// within returns the oldest sampled revision such that the size of all later writes is at most the
// argument bytes. If there is no such revision, it returns the current revision. It returns 0 if
// the whole sampled history is within this limit.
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

// RevisionAt returns the newest sampled revision that existed at time t, or 0 if there is none.
func (m *Machine) RevisionAt(t kv.Time) kv.Revision {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.shared.history.at(t)
}

// RevisionWithin returns the oldest sampled revision such that all later writes together have at
// most the given size. It returns 0 if the whole history is within this size.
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
