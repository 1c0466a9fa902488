package journal

import (
	"cmp"
	"context"
	"errors"
	"math"
	"slices"

	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

// filter selects records by the properties that the headers of blocks summarize. All bounds are inclusive.
type filter struct {
	minRevision, maxRevision kv.Revision
	// revisions is sorted. It is nil if all revisions are selected.
	revisions        []kv.Revision
	minWall, maxWall int64
	// key and end are a range as in kv.Range. key is nil if all keys are selected.
	key, end []byte
}

func newFilter(key, end []byte) *filter {
	f := &filter{maxRevision: math.MaxInt64, minWall: math.MinInt64, maxWall: math.MaxInt64}
	if len(key) > 0 {
		f.key, f.end = key, end
	}
	return f
}

func (f *filter) hasRevision(from, to kv.Revision) bool {
	from, to = max(from, f.minRevision), min(to, f.maxRevision)
	if f.revisions == nil || from > to {
		return from <= to
	}
	i, _ := slices.BinarySearch(f.revisions, from)
	return i < len(f.revisions) && f.revisions[i] <= to
}

func (f *filter) hasKey(key []byte) bool { return f.key == nil || kv.InRange(key, f.key, f.end) }

func (f *filter) hasRecord(m *machine.Mark) bool {
	return f.hasRevision(m.Revision, m.Revision) && f.minWall <= m.Wall && m.Wall <= f.maxWall
}

// overlaps reports whether a block or segment can contain a selected record.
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
	return !e.high.less(&low) && (kv.FromKey(f.end) || !high.less(&e.low))
}

// scanner reads the records of one series, newest first. It skips the blocks that its filter excludes, but
// returns all records of the other blocks. It returns a record that spans several blocks once.
type scanner struct {
	ctx    context.Context
	j      *Journal
	filter *filter
	// segments contains the segments that follow, and below is a bound for the numbers of the records that follow.
	segments []*segment
	below    uint64

	reader *reader
	// indexed contains the blocks that can have the key of the filter, or is nil.
	indexed map[int]bool
	block   block
	// at is the number of the block, and left the number of its records that follow.
	at, left int
	// blocksRead measures the work.
	blocksRead int

	// record is the current record. It is nil at the end.
	record *record
	other  block // for the other blocks of the current record
}

func (s *snapshot) scan(ctx context.Context, series machine.Series, f *filter) *scanner {
	return &scanner{ctx: ctx, j: s.j, filter: f, segments: s.segments[series], below: s.Last[series].Seq + 1}
}

func (s *scanner) close() {
	if s.reader != nil {
		s.reader.close()
		s.reader = nil
	}
}

// next sets s.record.
func (s *scanner) next() error {
	for s.record = nil; ; {
		switch {
		case s.left > 0:
			s.left--
			if r := &s.block.records[s.left]; r.Mark.Seq < s.below && r.Mark.Seq <= s.reader.last.Seq {
				s.record, s.below = r, r.Mark.Seq
				return nil
			}
		case s.at > 0:
			s.at--
			if !s.selects(s.at) || s.reader.table[s.at].prev.Seq+1 >= s.below {
				continue
			}
			if err := s.read(&s.block, s.at); err != nil {
				return err
			}
			s.left = len(s.block.records)
		case len(s.segments) > 0:
			if err := s.nextSegment(); err != nil {
				return err
			}
		default:
			return nil
		}
	}
}

func (s *scanner) selects(i int) bool {
	return (s.indexed == nil || s.indexed[i]) && s.filter.overlaps(&s.reader.table[i].extent)
}

func (s *scanner) read(b *block, i int) error {
	if err := s.ctx.Err(); err != nil {
		return err
	}
	s.blocksRead++
	return s.reader.readBlock(b, i)
}

func (s *scanner) nextSegment() (err error) {
	s.close()
	g := s.segments[len(s.segments)-1]
	s.segments = s.segments[:len(s.segments)-1]
	if !s.filter.overlaps(&g.extent) {
		return nil
	}
	if s.reader, err = s.j.openReader(g); err != nil {
		return err
	}
	s.indexed = nil
	if s.filter.key != nil && len(s.filter.end) == 0 {
		if s.indexed, err = s.reader.blocksWith(s.filter.key); err != nil || s.indexed != nil && len(s.indexed) == 0 {
			return err
		}
	}
	err = s.reader.loadHeaders()
	s.at = len(s.reader.table)
	return err
}

// errStop ends [scanner.changes] without an error.
var errStop = errors.New("stop")

// changes calls yield for the selected changes of the current record, in order, starting at position from.
// The argument i of yield is the number of the block b.
func (s *scanner) changes(from int, yield func(b *block, i, position int, c *change) error) error {
	table, seq, first := s.reader.table, s.record.Mark.Seq, s.at
	for first > 0 && table[first-1].contains(seq) {
		first--
	}
	for i := first; i < len(table) && table[i].contains(seq); i++ {
		if !s.selects(i) || i+1 < len(table) && table[i+1].contains(seq) && int(table[i+1].before) <= from {
			continue
		}
		b := &s.block
		if i != s.at {
			b = &s.other
			if err := s.read(b, i); err != nil {
				return err
			}
		}
		r := &b.records[seq-table[i].prev.Seq-1]
		for k := max(from-r.before, 0); k < len(r.changes); k++ {
			if !s.filter.hasKey(r.changes[k].key) {
				continue
			}
			if err := yield(b, i, r.before+k, &r.changes[k]); errors.Is(err, errStop) {
				return nil
			} else if err != nil {
				return err
			}
		}
	}
	return nil
}

// keyAt returns the key of a change of the current record, or nil if there is none. The change must be in b, which is the
// block i, or in a block next to it.
func (s *scanner) keyAt(b *block, i, position int) ([]byte, error) {
	table, seq := s.reader.table, s.record.Mark.Seq
	r := &b.records[seq-table[i].prev.Seq-1]
	if step := cmp.Compare(position, r.before); step < 0 || position >= r.before+len(r.changes) {
		i += step
		if position < 0 || position >= s.record.total || i < 0 || i >= len(table) || !table[i].contains(seq) {
			return nil, nil
		}
		b = new(block)
		if err := s.read(b, i); err != nil {
			return nil, err
		}
		r = &b.records[seq-table[i].prev.Seq-1]
	}
	if k := position - r.before; k >= 0 && k < len(r.changes) {
		return r.changes[k].key, nil
	}
	return nil, nil
}

// maxRepairs limits how often a query starts again because a file was damaged or replaced.
const maxRepairs = 256

// read calls f with the content of the journal. If f finds a damaged file, read repairs it and calls f again.
func read[T any](j *Journal, f func(*snapshot) (T, error)) (result T, err error) {
	for range maxRepairs {
		var s *snapshot
		if s, err = j.snapshot(); err != nil {
			return result, err
		}
		result, err = f(s)
		damage, ok := errors.AsType[*damageError](err)
		if !ok {
			return result, err
		}
		if failed := j.repair(damage); failed != nil {
			err = errors.Join(err, failed)
			break
		}
	}
	return result, kv.Errorf(kv.Unavailable, "cannot read the history of this member: %v; try another member", err)
}
