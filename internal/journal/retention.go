package journal

import (
	"errors"
	"io/fs"
	"strings"

	"github.com/concord-kv/concord/internal/diagnosis/logged"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

// ageSteps limits the time span of a segment file to 1/16 of the retention period. Only whole files
// expire, so a record can be kept that much longer.
const ageSteps = 16

// Expire deletes leftover files, and the records that exceed the journal's age or size limit. It
// reports whether it needs to be called again later.
//
// Do not call it while the Raft log is replayed, because the limits may be outdated.
func (j *Journal) Expire(now kv.Time) (again bool) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.drain()
	if j.closed {
		return false
	}
	defer j.publishStats()
	if now.Sub(j.reportReset) >= repeatWarning {
		j.reportReset = now
		j.lastReport.Store(nil)
	}
	if !j.unusedRemoved && j.rewriting.TryLock() {
		if err := j.removeUnused(); err != nil {
			j.report("cannot remove old files of the journal", err)
		}
		j.rewriting.Unlock()
	}
	j.limitsAreCurrent = true
	if !j.position.History.Enabled {
		return !j.unusedRemoved
	}
	j.expireAll(now)
	return true
}

// expireExcess enforces the size limits if a series is far above its share. While a backlog is
// written, [Journal.Expire] waits for the mutex.
func (j *Journal) expireExcess(series machine.Series) {
	const maxExcess = 8 << 20
	if j.limitsAreCurrent && j.series[series].bytes() > j.share(series)+maxExcess {
		j.expireAll(0) // at the time 0, no record is too old
	}
}

func (j *Journal) expireAll(now kv.Time) {
	before := j.progress
	for series := range machine.SeriesCount {
		j.expireSeries(series, now)
	}
	if j.progress != before {
		if err := j.saveProgress(); err != nil {
			j.report("cannot save the state of the journal", err)
		}
	}
}

// expireSeries enforces the age and size limits for one class of journal records. It removes the
// oldest segments first.
func (j *Journal) expireSeries(series machine.Series, now kv.Time) {
	s := &j.series[series]
	maxAge := j.position.History.MaxAge
	share := j.share(series)
	if b := s.active; b != nil { // the active segment can expire only after it is sealed
		spansStep := now.Sub(b.firstTime) > maxAge/ageSteps
		if spansStep || b.written.size > share {
			j.seal(series)
		}
	}
	expired := &j.progress.Expired[series]
	for size := s.bytes(); len(s.segments) > 0; {
		oldest := s.segments[0]
		withinLimits := size <= share && now.Sub(oldest.last.Time) <= maxAge
		if withinLimits {
			break
		}
		if !j.remove(oldest.name) {
			break
		}
		size -= oldest.size
		s.segments = s.segments[1:]
		if oldest.last.Seq > expired.Seq {
			*expired = oldest.last
		}
	}
	// Also expire the gaps (ranges of missing records) that are older than maxAge, so that
	// [Journal.Fill] stops asking other members for them.
	for _, g := range j.gaps(series) {
		if now.Sub(g.last.Time) > maxAge && g.last.Seq > expired.Seq {
			*expired = g.last
		}
	}
}

// removeUnused deletes leftover temporary files, and the segment files of a discarded history. Such
// segments do not have the journal's current ID in their name. The caller must hold j.rewriting and
// j.mu.
func (j *Journal) removeUnused() error {
	names, err := j.fs.ReadDir(j.dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	for _, name := range names {
		_, id, _, isSegment := parseSegmentName(name)
		ofOtherHistory := isSegment && id != j.progress.ID
		stateWithoutHistory := name == stateName && j.progress.ID == 0
		unused := ofOtherHistory || stateWithoutHistory || strings.HasSuffix(name, tempSuffix)
		if unused && !j.remove(name) {
			return errors.New("the file " + name + " remains")
		}
	}
	j.unusedRemoved = true
	return nil
}

// Shrink deletes old files until the journal has at most size bytes, and reports success.
// [Journal.Fill] can later copy the records back from other members.
//
// The last argument says which kinds of records may be deleted. Records of keys with a quota may
// always be deleted.
func (j *Journal) Shrink(size int64, which kv.Series) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	defer j.publishStats()
	for {
		total := int64(0)
		for series := range machine.SeriesCount {
			total += j.series[series].bytes()
		}
		if total <= max(size, 0) {
			return true
		}
		oldest := j.nextToShrink(which)
		if oldest == nil {
			return false
		}
		if len(oldest.segments) == 0 {
			j.seal(oldest.active.written.series)
			continue
		}
		seg := oldest.segments[0]
		if !j.remove(seg.name) {
			return false
		}
		j.warn(logged.HistoryShortened, "series", seg.series, "revision", seg.last.Revision)
		oldest.segments = oldest.segments[1:]
	}
}

// nextToShrink returns the group of journal files from which [Journal.Shrink] should delete next,
// or nil.
func (j *Journal) nextToShrink(which kv.Series) (oldest *series) {
	// Delete the history of keys under a quota first, so that it cannot take disk space away from
	// the history of other keys.
	for _, series := range []machine.Series{machine.QuotaBusy, machine.QuotaMain} {
		if s := &j.series[series]; s.bytes() > 0 {
			return s
		}
	}
	for series := range machine.SeriesCount {
		s := &j.series[series]
		if which&series.Public() == 0 || s.bytes() <= 0 {
			continue
		}
		if oldest == nil || s.oldestTime() < oldest.oldestTime() {
			oldest = s
		}
	}
	return oldest
}

// oldestTime returns the timestamp of the last record in the oldest segment file. s must not be
// empty.
func (s *series) oldestTime() kv.Time {
	if len(s.segments) > 0 {
		return s.segments[0].last.Time
	}
	return s.active.last().Time
}

// DropUnapplied removes the journal records of changes that the state machine has not applied. A
// recovery calls it after replaying a Raft log that may have lost entries. The records of lost
// entries must go, because new records will reuse their sequence numbers.
func (j *Journal) DropUnapplied() error {
	j.rewriting.Lock()
	defer j.rewriting.Unlock()
	s, err := j.snapshot()
	if errors.Is(err, kv.ErrHistoryDisabled) {
		return nil
	}
	if err != nil {
		return err
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	defer j.publishStats()
	for series := range machine.SeriesCount {
		if err := j.dropAfter(series, s.Last[series].Seq); err != nil {
			return err
		}
	}
	j.progress.Purged = min(j.progress.Purged, s.History.PurgeCount)
	for series, last := range s.Last {
		if j.progress.Expired[series].Seq > last.Seq {
			j.progress.Expired[series] = last
		}
	}
	return j.saveProgress()
}
