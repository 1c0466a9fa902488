package journal

import (
	"cmp"
	"context"
	"errors"

	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

// scanner reads the history records of one category ([machine.Series]), newest first and each only
// once.
//
// Callers must still test each record, because the scanner's filter only skips whole blocks of a
// file.
type scanner struct {
	ctx    context.Context
	j      *Journal
	filter *filter
	// segments contains the segments that were not opened yet, oldest first.
	segments []*segment
	// The scanner returns only records whose sequence number is less than this.
	below uint64

	reader *reader
	// indexed is the set of blocks in the current file that may contain the wanted key. It is nil
	// if the file has no index, or if the query is not for a single key.
	indexed map[int]bool
	block   block
	// at is the number of the current block in its segment.
	at int
	// left is the number of records in the current block that [scanner.next] has not examined yet.
	left int
	// blocksRead counts the blocks that were read, so that a query can limit its work.
	blocksRead int

	// record is the scanner's current record. It is nil when no record is left.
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

// next sets s.record to the next older record, or to nil if there is none.
func (s *scanner) next() error {
	s.record = nil
	for {
		switch {
		case s.left > 0:
			s.left--
			r := &s.block.records[s.left]
			complete := r.Mark.Seq <= s.reader.last.Seq // a segment can end with the start of an incomplete record
			if complete && r.Mark.Seq < s.below {
				s.record = r
				s.below = r.Mark.Seq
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

// selects reports whether block i can contain a record that the filter selects.
func (s *scanner) selects(i int) bool {
	if s.indexed != nil && !s.indexed[i] {
		return false
	}
	return s.filter.overlaps(&s.reader.table[i].extent)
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
	seg := s.segments[len(s.segments)-1]
	s.segments = s.segments[:len(s.segments)-1]
	if !s.filter.hasRevision(seg.prev.Revision, seg.top) {
		return nil
	}
	if err := seg.checkComplete(); err != nil { // the extent omits the keys of missing blocks
		return err
	}
	if !s.filter.overlaps(&seg.extent) {
		return nil
	}
	s.reader, err = s.j.openReader(seg)
	if err != nil {
		return err
	}
	s.indexed = nil
	selectsOneKey := s.filter.key != nil && len(s.filter.end) == 0
	if selectsOneKey {
		s.indexed, err = s.reader.blocksWith(s.filter.key)
		if err != nil {
			return err
		}
		if s.indexed != nil && len(s.indexed) == 0 {
			return nil // the index shows that the segment does not contain the key
		}
	}
	err = s.reader.loadHeaders()
	s.at = len(s.reader.table)
	return err
}

// errStop ends [scanner.changes] without an error.
var errStop = errors.New("stop")

// changes calls yield for each key change in the current record that matches the filter, in order,
// starting at position "from". A record can span several blocks of the file, so yield also receives
// the change's block and its number.
func (s *scanner) changes(from int, yield func(b *block, i, position int, c *change) error) error {
	table := s.reader.table
	seq := s.record.Mark.Seq
	first := s.at // becomes the first block of the record
	for first > 0 && table[first-1].contains(seq) {
		first--
	}
	for i := first; i < len(table) && table[i].contains(seq); i++ {
		continuesInNext := i+1 < len(table) && table[i+1].contains(seq)
		endsBeforeFrom := continuesInNext && int(table[i+1].before) <= from
		if endsBeforeFrom || !s.selects(i) {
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
			err := yield(b, i, r.before+k, &r.changes[k])
			if errors.Is(err, errStop) {
				return nil
			}
			if err != nil {
				return err
			}
		}
	}
	return nil
}

// keyAt returns the changed key at the given position in the current record, or nil. Pass a block
// of this record and the block's number. Only that block and its two neighbors are searched.
func (s *scanner) keyAt(b *block, i, position int) ([]byte, error) {
	table, seq := s.reader.table, s.record.Mark.Seq
	r := &b.records[seq-table[i].prev.Seq-1]
	inBlock := r.before <= position && position < r.before+len(r.changes)
	if !inBlock {
		if position < 0 || position >= s.record.total {
			return nil, nil
		}
		i += cmp.Compare(position, r.before) // the previous or the next block
		if i < 0 || i >= len(table) || !table[i].contains(seq) {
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

// read calls f with a snapshot of the journal. If f fails because a file is damaged, read repairs
// the file and calls f again with a new snapshot.
func read[T any](j *Journal, f func(*snapshot) (T, error)) (result T, err error) {
	for range maxRepairs {
		var s *snapshot
		s, err = j.snapshot()
		if err != nil {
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
