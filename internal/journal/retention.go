package journal

import (
	"errors"
	"io/fs"
	"strings"

	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

// ageSteps is the number of segments for the maximum age. A record can exceed this age by one step.
const ageSteps = 16

// Expire removes the records that exceed the maximum age or size at the cluster time now, and the files of
// other histories. It must not be called during a replay, which passes through earlier settings. It returns
// false if history is disabled and no files remain.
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
	if !j.tidy && j.rewriting.TryLock() {
		if err := j.removeUnused(); err != nil {
			j.report("cannot remove old files of the journal", err)
		}
		j.rewriting.Unlock()
	}
	h, before := j.position.History, j.progress
	if !h.Enabled {
		return !j.tidy
	}
	for series := range machine.SeriesCount {
		j.expireSeries(series, now)
	}
	if j.progress != before {
		if err := j.saveProgress(); err != nil {
			j.report("cannot save the state of the journal", err)
		}
	}
	return true
}

func (j *Journal) expireSeries(series machine.Series, now kv.Time) {
	s, maxAge, share := &j.series[series], j.position.History.MaxAge, j.share(series)
	if b := s.active; b != nil && (now.Sub(b.firstTime) > maxAge/ageSteps || b.written.size > share) {
		j.seal(series)
	}
	expired := &j.progress.Expired[series]
	for size := s.bytes(); len(s.segments) > 0; {
		g := s.segments[0]
		if size <= share && now.Sub(g.last.Time) <= maxAge || !j.remove(g.name) {
			break
		}
		size, s.segments = size-g.size, s.segments[1:]
		if g.last.Seq > expired.Seq {
			*expired = g.last
		}
	}
	for _, g := range j.gaps(series) {
		if now.Sub(g.last.Time) > maxAge && g.last.Seq > expired.Seq {
			*expired = g.last
		}
	}
}

// removeUnused removes the files of other histories, and of interrupted work. The caller must hold both locks.
func (j *Journal) removeUnused() error {
	names, err := j.fs.ReadDir(j.dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	for _, name := range names {
		_, id, _, ok := parseSegmentName(name)
		unused := ok && id != j.progress.ID || strings.HasSuffix(name, tempSuffix) || name == stateName && j.progress.ID == 0
		if unused && !j.remove(name) {
			return errors.New("the file " + name + " remains")
		}
	}
	j.tidy = true
	return nil
}

// Shrink removes the oldest segments of some series until the journal has at most size bytes, and reports whether
// it has. The records count as missing, so that [Journal.Fill] copies them when the disk has space again.
// It begins with the series of quotas, which must not displace other records.
func (j *Journal) Shrink(size int64, which kv.Series) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	defer j.publishStats()
	for {
		var oldest *series
		total := int64(0)
		for series := range machine.SeriesCount {
			s := &j.series[series]
			total += s.bytes()
			if which&series.Public() != 0 && s.bytes() > 0 && (oldest == nil || s.oldestTime() < oldest.oldestTime()) {
				oldest = s
			}
		}
		for _, series := range []machine.Series{machine.QuotaMain, machine.QuotaBusy} { // the last one wins
			if s := &j.series[series]; s.bytes() > 0 {
				oldest = s
			}
		}
		if total <= max(size, 0) || oldest == nil {
			return total <= max(size, 0)
		}
		if len(oldest.segments) == 0 {
			j.seal(oldest.active.written.series)
			continue
		}
		g := oldest.segments[0]
		if !j.remove(g.name) {
			return false
		}
		j.warn("removing the oldest history, because the disk is nearly full", "series", g.series, "revision", g.last.Revision)
		oldest.segments = oldest.segments[1:]
	}
}

// oldestTime returns the cluster time of the last record in the oldest segment. s must not be empty.
func (s *series) oldestTime() kv.Time {
	if len(s.segments) > 0 {
		return s.segments[0].last.Time
	}
	return s.active.last().Time
}

// DropUnapplied removes the records that the state machine has not announced. A recovery calls it after the
// replay of a log that may have lost entries, because later records will reuse their numbers.
func (j *Journal) DropUnapplied() error {
	j.rewriting.Lock()
	defer j.rewriting.Unlock()
	s, err := j.snapshot()
	if errors.Is(err, kv.ErrHistoryDisabled) {
		return nil
	} else if err != nil {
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
