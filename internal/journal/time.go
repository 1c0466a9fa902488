package journal

import (
	"context"
	"fmt"
	"time"

	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

// RevisionAtTime implements [kv.History.RevisionAtTime] for a caller that can read only the keys in
// the scope.
func (j *Journal) RevisionAtTime(ctx context.Context, t time.Time, scope Scope, now Now) (kv.Revision, error) {
	return read(j, func(s *snapshot) (kv.Revision, error) {
		found := kv.Revision(0) // the newest revision that is known not to be after t
		f := newFilter(nil, nil)
		f.maxWall = t.UnixMilli()
		h := s.History
		if h.Started == 0 && h.Start > 1 {
			return 0, kv.Errorf(kv.OutOfRange, "%w: it starts with the first change after revision %d", kv.ErrHistoryGap, h.Start)
		}
		if f.maxWall >= h.Started {
			found = h.Start
		}
		for _, l := range h.Losses {
			switch {
			case f.maxWall >= l.Until:
				found = max(found, l.Next)
			case f.maxWall > l.Since:
				err := kv.Errorf(kv.OutOfRange, "%w: the cluster was recovered from one member, and lacks the changes of the lost members "+
					"from %s until %s", kv.ErrHistoryGap, timeText(l.Since), timeText(l.Until))
				return 0, kv.WithNextStep(err, fmt.Sprintf("use revision %d, which is the last known state before this period", l.After))
			}
		}
		for _, g := range s.gaps { // the last record of a gap has a known time
			if g.series != machine.Admin && g.last.Wall <= f.maxWall {
				found = max(found, g.last.Revision)
			}
		}
		f.minRevision = found
		recorded, err := s.newestRevision(ctx, f)
		if err != nil {
			return 0, err
		}
		found = max(found, recorded)
		if found == 0 {
			return 0, kv.Errorf(kv.OutOfRange, "%w: it starts at %s, with revision %d", kv.ErrHistoryGap, timeText(h.Started), h.Start)
		}
		if err := s.checkNext(ctx, found, scope); err != nil {
			return 0, err
		}
		l, err := s.timeline(ctx, found, now)
		if err != nil {
			return 0, err
		}
		if err := l.checkRevision(found, f.maxWall); err != nil {
			return 0, kv.WithNextStep(err, "select the state by its revision, which the history shows")
		}
		return found, nil
	})
}

// GapError reports that the requested time falls into a period whose records are missing in the
// journal. It wraps [kv.ErrHistoryGap].
type GapError struct {
	Gap kv.HistoryGap
	// Before is the newest revision that is known to have been written at or before the requested
	// time.
	Before kv.Revision
}

func (e *GapError) Error() string { return fmt.Sprintf("%v: %v", kv.ErrHistoryGap, e.Gap) }

// Unwrap returns [kv.ErrHistoryGap].
func (e *GapError) Unwrap() error { return kv.ErrHistoryGap }

// checkNext returns a [GapError] if the next revision, rev+1, may be missing from the journal. The
// time of rev+1 is needed to tell when rev stopped being the current revision.
func (s *snapshot) checkNext(ctx context.Context, rev kv.Revision, scope Scope) error {
	for _, g := range s.gaps {
		if g.series == machine.Admin || g.records() == 1 { // the time of the last record in a gap is known
			continue
		}
		spansNext := g.prev.Revision <= rev && rev < g.last.Revision
		if !spansNext || !s.affects(&g, scope) {
			continue
		}
		if g.series != machine.Main {
			f := newFilter(nil, nil)
			f.minRevision = rev + 1
			f.maxRevision = rev + 1
			next, err := s.newestRevision(ctx, f)
			if err != nil {
				return err
			}
			inOtherSeries := next != 0
			// Ignore the gap g in the journal if revision rev+1 was found outside it. Also ignore g
			// if its revisions are compacted, because a read then reports the affected keys as
			// unknown.
			if inOtherSeries || g.last.Revision <= s.j.feed.CompactRevision() {
				continue
			}
		}
		return &GapError{Gap: g.public(), Before: rev}
	}
	return nil
}

// newestRevision returns the revision of the newest key change that f selects, or 0 if there is
// none. As a side effect, it raises f.minRevision to that revision.
func (s *snapshot) newestRevision(ctx context.Context, f *filter) (found kv.Revision, _ error) {
	for _, series := range machine.KeySeries() {
		m, err := s.newest(ctx, series, f)
		if err != nil {
			return 0, err
		}
		found = max(found, m.Revision)
		f.minRevision = max(f.minRevision, m.Revision)
	}
	return found, nil
}

func timeText(wall int64) string { return wallTime(wall).Format("2006-01-02 15:04:05 MST") }

// newest returns the [machine.Mark] (sequence number, revision and times) of the newest record that
// f selects, or the zero value.
func (s *snapshot) newest(ctx context.Context, series machine.Series, f *filter) (machine.Mark, error) {
	scan := s.scan(ctx, series, f)
	defer scan.close()
	for {
		if err := scan.next(); err != nil || scan.record == nil {
			return machine.Mark{}, err
		}
		if f.hasRecord(&scan.record.Mark) {
			return scan.record.Mark, nil
		}
	}
}

// Status describes the journal of this member: the time of its oldest record, its gaps and its
// size. The caller adds the replicated settings.
func (j *Journal) Status() (kv.HistoryStatus, error) {
	return read(j, func(s *snapshot) (status kv.HistoryStatus, err error) {
		for _, list := range [...][]*segment{s.segments[machine.Main], s.segments[machine.QuotaMain]} {
			if len(list) == 0 {
				continue
			}
			if status.Oldest.IsZero() || list[0].minWall < status.Oldest.UnixMilli() {
				status.Oldest = wallTime(list[0].minWall)
			}
		}
		status.Gaps = s.publicGaps(nil, func(*kv.HistoryGap) bool { return true })
		status.Journal = j.Stats()
		return status, nil
	})
}
