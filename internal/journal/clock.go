package journal

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

// Each record has the time of the leader's wall clock, and the cluster time. The cluster time stops
// during an outage, but never runs faster than real time. With correct clocks, the difference of
// the two, the offset, therefore only grows. If it falls from one record to a later one, then the
// first clock was ahead or the second one was behind. The present clock helps to decide which.
//
// An error that is shorter than an outage next to it lets the offset grow, like two shorter outages
// with correct clocks, so the records cannot show it. A member's own measurements would not help:
// its delays, and a frozen leader, look like wrong clocks too.

const (
	// clockTolerance is the largest error of a wall clock that is ignored, in milliseconds.
	clockTolerance = 60_000
	// Two working clocks drift apart by at most 1/driftDivisor of the time that passes.
	driftDivisor = 10_000
)

// Now is the present time by both clocks. Cluster may be too early, but not too late.
type Now struct {
	Wall    time.Time
	Cluster kv.Time
	// Trusted is true if the times of all records count as correct.
	Trusted bool
}

func offset(m machine.Mark) int64 { return m.Wall - int64(m.Time) }

// exceeds reports whether the offset of a is clearly larger than that of b.
func exceeds(a, b machine.Mark) bool {
	drift := int64(max(a.Time-b.Time, b.Time-a.Time)) / driftDivisor
	return offset(a)-offset(b) > clockTolerance+drift
}

func compareMarks(a, b machine.Mark) int {
	return cmp.Or(cmp.Compare(a.Time, b.Time), cmp.Compare(a.Revision, b.Revision))
}

// timeline contains the marks of enough records to show each change of the offset.
type timeline struct {
	marks  []machine.Mark // oldest first
	ofKeys []machine.Mark // the marks without those of administrative changes, in any order
	now    machine.Mark
}

// timeline returns a timeline that includes the records of keys around a revision. It reads only
// those blocks, and the blocks in which the offset changes.
func (s *snapshot) timeline(ctx context.Context, around kv.Revision, now Now) (*timeline, error) {
	l := &timeline{now: machine.Mark{Wall: now.Wall.UnixMilli(), Time: now.Cluster}}
	if now.Trusted {
		return l, nil
	}
	for series := range machine.SeriesCount {
		c := markCollector{around: around, series: series, last: s.Last[series], timeline: l}
		for _, seg := range s.segments[series] {
			if err := c.addSegment(ctx, s.j, seg); err != nil {
				return nil, err
			}
		}
		for _, g := range s.gaps {
			if g.series == series {
				c.add(g.prev, g.last)
			}
		}
	}
	slices.SortStableFunc(l.marks, compareMarks)
	return l, nil
}

// markCollector adds the marks of one series to a timeline.
type markCollector struct {
	around   kv.Revision
	series   machine.Series
	last     machine.Mark // of the state machine; during a replay, the files can be ahead of it
	timeline *timeline
}

func (c *markCollector) add(marks ...machine.Mark) {
	for _, m := range marks {
		if m.Wall == 0 || m.Seq > c.last.Seq {
			continue
		}
		c.timeline.marks = append(c.timeline.marks, m)
		if c.series != machine.Admin {
			c.timeline.ofKeys = append(c.timeline.ofKeys, m)
		}
	}
}

// needsDetail reports whether the timeline needs the records between two marks.
func (c *markCollector) needsDetail(prev, last machine.Mark) bool {
	change := offset(last) - offset(prev)
	hasRevision := c.series != machine.Admin && prev.Revision <= c.around && c.around < last.Revision
	return hasRevision || max(change, -change) > clockTolerance
}

func (c *markCollector) addSegment(ctx context.Context, j *Journal, seg *segment) error {
	c.add(seg.prev, seg.last)
	if !c.needsDetail(seg.prev, seg.last) {
		return nil
	}
	r, err := j.openReader(seg)
	if err != nil {
		return err
	}
	defer r.close()
	if err := r.loadHeaders(); err != nil {
		return err
	}
	var b block
	for i := range r.table {
		prev, last := r.table[i].prev, r.table[i].last
		c.add(last)
		if !c.needsDetail(prev, last) {
			continue
		}
		if err := ctx.Err(); err != nil {
			return err
		}
		if err := r.readBlock(&b, i); err != nil {
			return err
		}
		for k := range b.records {
			mark := b.records[k].Mark
			if c.needsDetail(prev, mark) {
				c.add(prev, mark)
			}
			prev = mark
		}
	}
	return nil
}

// split returns the marks before and after m.
func (l *timeline) split(m machine.Mark) (earlier, later []machine.Mark) {
	i, _ := slices.BinarySearchFunc(l.marks, m, compareMarks)
	return l.marks[:i], l.marks[i:]
}

// checkBefore returns an error if the record m, whose time is not after t, may have been written
// after t by a clock that was behind.
func (l *timeline) checkBefore(m machine.Mark, t int64) error {
	confirmed := !exceeds(l.now, m)
	latestPossible := int64(m.Time) + offset(l.now)
	if confirmed || latestPossible <= t {
		return nil
	}
	earlier, _ := l.split(m)
	for _, e := range slices.Backward(earlier) {
		wasAhead := exceeds(e, l.now)
		if exceeds(e, m) && !wasAhead {
			return wrongClock(e, m)
		}
	}
	return nil
}

// checkAfter returns an error if the record m, whose time is after the requested one, may have been
// written before it by a clock that was ahead.
func (l *timeline) checkAfter(m machine.Mark) error {
	if exceeds(m, l.now) {
		return wrongClock(m, l.now)
	}
	if confirmed := !exceeds(l.now, m); confirmed {
		return nil
	}
	// An outage can hide the error from the present clock. It then shows as a jump ahead before m,
	// and a step back after it.
	earlier, later := l.split(m)
	if len(earlier) == 0 {
		return nil
	}
	lowest := slices.MinFunc(earlier, func(a, b machine.Mark) int { return cmp.Compare(offset(a), offset(b)) })
	for _, back := range later {
		if exceeds(m, back) && !exceeds(lowest, back) {
			return wrongClock(m, back)
		}
	}
	return nil
}

// checkRevision returns an error unless the clocks show that rev was the current revision at t.
func (l *timeline) checkRevision(rev kv.Revision, t int64) error {
	var written, replaced machine.Mark
	for _, m := range l.ofKeys {
		if m.Revision <= rev && m.Revision > written.Revision {
			written = m
		}
		if m.Revision > rev && (replaced.Wall == 0 || m.Revision < replaced.Revision) {
			replaced = m
		}
	}
	hasStarted := len(l.marks) > 0 && l.marks[0].Wall <= t
	if written.Wall == 0 && hasStarted { // rev is older than the history
		written = l.marks[0]
	}
	if written.Wall != 0 {
		if err := l.checkBefore(written, t); err != nil {
			return err
		}
	}
	if replaced.Wall != 0 {
		return l.checkAfter(replaced)
	}
	return nil
}

// wrongClock returns the error for two marks between which the clock has gone back. The present
// time has no revision.
func wrongClock(first, second machine.Mark) error {
	back := (time.Duration(offset(first)-offset(second)) * time.Millisecond).Round(time.Second)
	if second.Revision == 0 {
		return kv.Errorf(kv.FailedPrecondition, "the times in the history are unreliable: the clock of this member is %s behind "+
			"the one that has dated revision %d", kv.FormatDuration(back), first.Revision)
	}
	return kv.Errorf(kv.FailedPrecondition, "the times in the history are unreliable: the clock went back by %s between the revisions "+
		"%d (%s) and %d (%s)", kv.FormatDuration(back), first.Revision, timeText(first.Wall), second.Revision, timeText(second.Wall))
}

// CheckAuditBefore returns an error if an administrative change that is dated before t may have
// been made after t.
func (j *Journal) CheckAuditBefore(ctx context.Context, t time.Time, now Now) error {
	_, err := read(j, func(s *snapshot) (none struct{}, _ error) {
		f := newFilter(nil, nil)
		f.maxWall = t.UnixMilli() - 1
		newest, err := s.newest(ctx, machine.Admin, f)
		if err != nil || newest.Wall == 0 {
			return none, err
		}
		l, err := s.timeline(ctx, newest.Revision, now)
		if err != nil {
			return none, err
		}
		return none, l.checkBefore(newest, f.maxWall)
	})
	return err
}
