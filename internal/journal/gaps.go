package journal

import (
	"cmp"
	"slices"
	"time"

	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

// gap is a range of missing journal records, with the sequence numbers prev.Seq+1 to last.Seq.
type gap struct {
	series     machine.Series
	prev, last machine.Mark
	expired    bool // the limits for age and size have removed the records
}

func (g *gap) records() int64 { return int64(g.last.Seq - g.prev.Seq) }

// gaps returns the ranges of records that are missing from one series of the journal, oldest first.
// A series is a class of records, such as the administrative changes.
func (j *Journal) gaps(series machine.Series) (gaps []gap) {
	s := &j.series[series]
	expired := j.progress.Expired[series]
	end := j.position.Last[series]
	covered := machine.Mark{Revision: j.position.History.Start} // the records up to this one are stored, or in a listed gap

	// visit adds to gaps any records that are missing before a segment. The arguments are the
	// bounds of that segment.
	visit := func(prev, last machine.Mark) {
		if prev.Seq > end.Seq { // during a replay, the journal can be ahead of the state machine
			prev = end
		}
		if covered.Seq < expired.Seq && covered.Seq < prev.Seq {
			g := gap{series: series, prev: covered, last: expired, expired: true}
			if prev.Seq < expired.Seq {
				g.last = prev
			}
			gaps = append(gaps, g)
			covered = g.last
		}
		if covered.Seq < prev.Seq {
			gaps = append(gaps, gap{series: series, prev: covered, last: prev})
		}
		covered = last
	}
	active := s.active
	for _, seg := range s.segments {
		if active != nil && active.prev().Seq < seg.prev.Seq {
			visit(active.prev(), active.last())
			active = nil
		}
		visit(seg.prev, seg.last)
	}
	if active != nil {
		visit(active.prev(), active.last())
	}
	visit(end, end)
	return gaps
}

func wallTime(ms int64) time.Time {
	if ms == 0 {
		return time.Time{}
	}
	return time.UnixMilli(ms).UTC()
}

func (g *gap) public() kv.HistoryGap {
	p := kv.HistoryGap{
		Series: g.series.Public(), From: g.prev.Revision + 1, To: g.last.Revision,
		Since: wallTime(g.prev.Wall), Until: wallTime(g.last.Wall), Reason: kv.GapMissing,
	}
	if g.series == machine.Admin {
		p.From-- // an administrative change has no revision of its own, so it can share the revision of the previous record
	}
	if g.records() == 1 {
		p.From = p.To
		p.Since = p.Until
	}
	if g.expired {
		p.Reason = kv.GapExpired
	}
	return p
}

// snapshot describes the segments and gaps of the journal at one moment. It does not keep the
// segment files open, so they can be deleted or replaced while the snapshot is in use.
type snapshot struct {
	j *Journal
	machine.FeedPosition
	segments [machine.SeriesCount][]*segment
	gaps     []gap
	// purges lists requests to erase old values from the journal. These values may still be in the
	// journal's files, so queries must hide them.
	purges   []machine.Purge
	disables []machine.Disable
}

// snapshot writes the records that are queued in j.feed, and then returns the current segments and
// gaps of the journal.
func (j *Journal) snapshot() (*snapshot, error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.drain()
	if j.closed {
		return nil, kv.ErrClosed
	}
	s := &snapshot{j: j, FeedPosition: j.position, disables: j.disables}
	if !s.History.Enabled {
		return nil, kv.ErrHistoryDisabled
	}
	for series := range machine.SeriesCount {
		s.segments[series] = j.series[series].all(true)
		s.gaps = append(s.gaps, j.gaps(series)...)
	}
	var complete bool
	s.purges, complete = s.History.PurgesAfter(j.progress.Purged)
	if !complete { // the state machine no longer knows the keys of some purges, so all values up to their revision are hidden
		s.purges = append(slices.Clone(s.purges), machine.Purge{Key: []byte{0}, End: []byte{0}, Revision: s.History.Forgotten})
	}
	return s, nil
}

// all returns the segments of the series, including the one that is still being written. If
// withTail is true, that segment includes the block that is still in memory.
func (s *series) all(withTail bool) []*segment {
	if s.active != nil {
		if seg := s.active.snapshot(withTail); seg != nil {
			return withSegments(s.segments, seg)
		}
	}
	return s.segments
}

// Scope reports whether a query can read at least one key with the given prefix. A nil Scope means
// that the query can read all keys.
type Scope func(prefix string) bool

func rangeScope(key, end []byte) Scope {
	return func(prefix string) bool { return kv.OverlapsPrefix(key, end, prefix) }
}

// affects reports whether g, a gap in the history, may hide changes of the keys in scope. It
// ignores keys under [kv.ReservedPrefix].
func (s *snapshot) affects(g *gap, scope Scope) bool {
	if scope == nil || !g.series.OfQuotas() {
		return true
	}
	// This gap affects only keys that had a storage quota. Check whether the scope includes a
	// prefix that had a quota during the gap.
	return slices.ContainsFunc(s.History.Quotas, func(p machine.QuotaPeriod) bool {
		duringGap := p.After < g.last.Revision && g.prev.Revision < p.Last
		return duringGap && scope(p.Prefix)
	})
}

// publicGaps lists the missing parts of the history that affect the given keys, newest first. The
// callback can filter the list further.
func (s *snapshot) publicGaps(scope Scope, keep func(*kv.HistoryGap) bool) (gaps []kv.HistoryGap) {
	for i := range s.gaps {
		g := s.gaps[i].public()
		switch {
		case s.affects(&s.gaps[i], scope):
			gaps = append(gaps, g)
		case scope(kv.ReservedPrefix):
			g.Series = kv.SeriesBusy
			gaps = append(gaps, g)
		}
	}
	if h := s.History; h.Start > 1 {
		gaps = append(gaps, kv.HistoryGap{From: 2, To: h.Start, Until: wallTime(h.Started), Reason: kv.GapDisabled})
	}
	for _, l := range s.History.Losses {
		gaps = append(gaps, kv.HistoryGap{From: l.After + 1, To: l.Next, Since: wallTime(l.Since), Until: wallTime(l.Until), Reason: kv.GapLost})
	}
	slices.SortStableFunc(gaps, func(a, b kv.HistoryGap) int { return cmp.Compare(b.To, a.To) })
	gaps = slices.DeleteFunc(gaps, func(g kv.HistoryGap) bool { return !keep(&g) })
	if len(gaps) == 0 {
		return nil
	}
	return gaps
}

// omission returns why the history cannot show the old and new value of a changed key, for example
// because they were purged. It returns 0 if the values are available.
func omission(purges []machine.Purge, rev kv.Revision, c *change) kv.Omission {
	if c.omitted == kv.ValueExcluded {
		return c.omitted
	}
	for i := range purges {
		p := &purges[i]
		if rev <= p.Revision && kv.InRange(c.key, p.Key, p.End) {
			return kv.ValuePurged
		}
	}
	return c.omitted
}
