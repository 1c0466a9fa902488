package journal

import (
	"math"
	"slices"

	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

// filter selects records by revision, time and key. The block headers contain the ranges of these
// properties, so a scan can skip whole blocks. The bounds for revisions and times are inclusive.
type filter struct {
	minRevision, maxRevision kv.Revision
	// revisions lists the revisions whose records the filter accepts, in sorted order. nil accepts
	// any revision.
	revisions        []kv.Revision
	minWall, maxWall int64
	// key and end are a range as in kv.Range. key is nil if all keys are selected.
	key, end []byte
}

func newFilter(key, end []byte) *filter {
	f := &filter{maxRevision: math.MaxInt64, minWall: math.MinInt64, maxWall: math.MaxInt64}
	if len(key) > 0 {
		f.key = key
		f.end = end
	}
	return f
}

// hasRevision reports whether f selects a revision in the inclusive range.
func (f *filter) hasRevision(from, to kv.Revision) bool {
	from = max(from, f.minRevision)
	to = min(to, f.maxRevision)
	if from > to {
		return false
	}
	if f.revisions == nil {
		return true
	}
	i, _ := slices.BinarySearch(f.revisions, from)
	return i < len(f.revisions) && f.revisions[i] <= to
}

func (f *filter) hasKey(key []byte) bool { return f.key == nil || kv.InRange(key, f.key, f.end) }

func (f *filter) hasRecord(m *machine.Mark) bool {
	return f.hasRevision(m.Revision, m.Revision) && f.minWall <= m.Wall && m.Wall <= f.maxWall
}

// overlaps reports whether a part of the journal may contain a record that matches f. e gives the
// ranges of revisions, times and keys in that part.
func (f *filter) overlaps(e *extent) bool {
	if !f.hasRevision(e.prev.Revision, e.top) || e.maxWall < f.minWall || e.minWall > f.maxWall {
		return false
	}
	if f.key == nil {
		return true
	}
	low, high := boundOf(f.key), boundOf(f.end)
	if len(f.end) == 0 {
		high = low
	}
	endsBeforeRange := e.high.less(&low)
	startsAfterRange := !kv.FromKey(f.end) && high.less(&e.low)
	return !endsBeforeRange && !startsAfterRange
}
