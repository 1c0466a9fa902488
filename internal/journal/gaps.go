package journal

import (
	"cmp"
	"slices"
	"time"

	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

// gap contains the missing records from prev.Seq+1 to last.Seq.
type gap struct {
	series     machine.Series
	prev, last machine.Mark
	expired    bool
}

func (g *gap) records() int64 { return int64(g.last.Seq - g.prev.Seq) }

// gaps returns the gaps of a series up to the current position, oldest first.
func (j *Journal) gaps(series machine.Series) (gaps []gap) {
	s, expired, end := &j.series[series], j.progress.Expired[series], j.position.Last[series]
	have := machine.Mark{Revision: j.position.History.Start}
	next := func(prev, last machine.Mark) {
		if prev.Seq > end.Seq { // the journal is ahead of a replay
			prev = end
		}
		if have.Seq < expired.Seq && have.Seq < prev.Seq {
			g := gap{series, have, expired, true}
			if prev.Seq < expired.Seq {
				g.last = prev
			}
			gaps, have = append(gaps, g), g.last
		}
		if have.Seq < prev.Seq {
			gaps = append(gaps, gap{series, have, prev, false})
		}
		have = last
	}
	active := s.active
	for _, g := range s.segments {
		if active != nil && active.prev().Seq < g.prev.Seq {
			next(active.prev(), active.last())
			active = nil
		}
		next(g.prev, g.last)
	}
	if active != nil {
		next(active.prev(), active.last())
	}
	next(end, end)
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
		p.From--
	}
	if g.records() == 1 {
		p.From, p.Since = p.To, p.Until
	}
	if g.expired {
		p.Reason = kv.GapExpired
	}
	return p
}

// snapshot is the content of the journal at one moment. The files of its segments can disappear.
type snapshot struct {
	j *Journal
	machine.FeedPosition
	segments [machine.SeriesCount][]*segment
	gaps     []gap
	// purges contains the purges that the files may not include yet.
	purges   []machine.Purge
	disables []machine.Disable
}

// snapshot writes the waiting records and returns the content of the journal.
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
	if !complete {
		s.purges = append(slices.Clone(s.purges), machine.Purge{Key: []byte{0}, End: []byte{0}, Revision: s.History.Forgotten})
	}
	return s, nil
}

// all returns the segments, including the active one.
func (s *series) all(withTail bool) []*segment {
	if s.active != nil {
		if g := s.active.snapshot(withTail); g != nil {
			return withSegments(s.segments, g)
		}
	}
	return s.segments
}

// Scope reports whether a query concerns a key with the prefix. Nil means all keys.
type Scope func(prefix string) bool

func rangeScope(key, end []byte) Scope {
	return func(prefix string) bool { return kv.OverlapsPrefix(key, end, prefix) }
}

// affects reports whether g can hide changes of keys in the scope, other than reserved ones.
func (s *snapshot) affects(g *gap, scope Scope) bool {
	return scope == nil || !g.series.OfQuotas() || slices.ContainsFunc(s.History.Quotas, func(p machine.QuotaPeriod) bool {
		return p.After < g.last.Revision && g.prev.Revision < p.Last && scope(p.Prefix)
	})
}

// publicGaps returns the gaps in the scope that keep selects, newest first.
func (s *snapshot) publicGaps(scope Scope, keep func(*kv.HistoryGap) bool) (gaps []kv.HistoryGap) {
	for i := range s.gaps {
		if g := s.gaps[i].public(); s.affects(&s.gaps[i], scope) {
			gaps = append(gaps, g)
		} else if scope(kv.ReservedPrefix) {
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

// omission returns the reason why the values of a change are not available, or 0.
func omission(purges []machine.Purge, rev kv.Revision, c *change) kv.Omission {
	for i := range purges {
		if p := &purges[i]; c.omitted != kv.ValueExcluded && rev <= p.Revision && kv.InRange(c.key, p.Key, p.End) {
			return kv.ValuePurged
		}
	}
	return c.omitted
}
