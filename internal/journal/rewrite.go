package journal

import (
	"errors"
	"slices"

	"github.com/concord-kv/concord/internal/state/machine"
)

// rewrite copies a range of records to new segment files, leaving out purged values. The range's
// first sequence number is exclusive, and its last is inclusive.
func (j *Journal) rewrite(s *segment, after, last uint64, purges []machine.Purge) ([]*segment, error) {
	r, err := j.openReader(s)
	if err != nil {
		return nil, err
	}
	defer r.close()
	c := &copier{j: j, id: s.id, purges: purges}
	// Damaged blocks are skipped. The copy then continues in a new file, because the records of a
	// file must be consecutive.
	err = c.copyRange(r, after, last)
	err = errors.Join(err, c.endRun())
	if err != nil {
		j.removeAll(c.done)
		return nil, err
	}
	return c.done, nil
}

func (j *Journal) removeAll(segments []*segment) {
	for _, s := range segments {
		j.remove(s.name)
	}
}

// copier writes decoded records to new segments.
type copier struct {
	j      *Journal
	id     uint64
	purges []machine.Purge
	out    *builder
	done   []*segment
}

// copyRange copies the readable records whose sequence numbers are in the range (after, last].
func (c *copier) copyRange(r *reader, after, last uint64) error {
	if err := r.loadHeaders(); err != nil {
		return err
	}
	var b block
	for i := range r.table {
		if h := &r.table[i]; h.last.Seq < after || h.prev.Seq >= last {
			continue
		}
		err := r.readBlock(&b, i)
		if err == nil {
			err = r.loadValues(&b)
		}
		if isDamage(err) {
			continue
		}
		if err != nil {
			return err
		}
		for k := range b.records {
			if seq := b.records[k].Mark.Seq; seq <= after || seq > last {
				continue
			}
			if err := c.add(&b, &b.records[k]); err != nil {
				return err
			}
		}
	}
	return nil
}

// continuesWith reports whether the record r directly follows the data that was already copied to
// the output segment c.out. The result is false if a damaged block was skipped between them.
func (c *copier) continuesWith(r *record) bool {
	changesOfOpenRecord := c.out.changes % max(c.out.total, 1) // 0 if the last record is complete
	return c.out.last() == r.Prev && changesOfOpenRecord == r.before
}

// add copies the journal record r to the output file. If r spans several blocks, add copies only
// the part in the block b.
func (c *copier) add(b *block, r *record) (err error) {
	if c.out != nil && !c.continuesWith(r) {
		if err := c.endRun(); err != nil {
			return err
		}
	}
	if c.out == nil {
		if r.before > 0 {
			return nil // the start of the record is lost
		}
		c.out, err = c.j.newBuilder(c.id, r.Series, r.Prev)
		if err != nil {
			return err
		}
	}
	switch {
	case r.Series == machine.Admin:
		c.out.addAdmin(&r.Event)
	case r.before == 0:
		c.out.begin(&r.Event, r.total)
	default: // the record continues from the previous block
		c.out.event = &r.Event
	}
	for i := range r.changes {
		change := &r.changes[i]
		change.prev.Value = b.value(&change.prev)
		change.now.Value = b.value(&change.now)
		c.out.addChange(change.key, &change.prev.KeyValue, &change.now.KeyValue, omission(c.purges, r.Mark.Revision, change))
	}
	return c.out.err
}

// endRun completes and closes the segment file that c is writing, if any, and adds it to c.done.
func (c *copier) endRun() error {
	if c.out == nil {
		return nil
	}
	c.out.closeRecord()
	s, err := c.out.finish()
	c.out = nil
	if s != nil {
		c.done = append(c.done, s)
	}
	return err
}

// find returns the segment with the given name, or nil. If the segment is still being written, find
// first seals it against further writes. The caller must hold j.mu.
func (j *Journal) find(name string) *segment {
	for series := range machine.SeriesCount {
		s := &j.series[series]
		if s.active != nil && s.active.written.name == name {
			j.seal(series)
		}
		if i := slices.IndexFunc(s.segments, func(seg *segment) bool { return seg.name == name }); i >= 0 {
			return s.segments[i]
		}
	}
	return nil
}

// replace swaps an old segment, which may be nil, for new ones, and reports success. On failure, it
// deletes the new files that it could not add.
func (j *Journal) replace(old *segment, parts []*segment) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	defer j.publishStats()
	if old != nil {
		s := &j.series[old.series]
		if !slices.Contains(s.segments, old) || !j.remove(old.name) {
			j.removeAll(parts)
			return false
		}
		s.segments = slices.DeleteFunc(slices.Clone(s.segments), func(seg *segment) bool { return seg == old })
	}
	for i, p := range parts {
		s := &j.series[p.series]
		inCurrentHistory := !j.closed && p.id == j.progress.ID
		if !inCurrentHistory || s.overlaps(p) {
			j.removeAll(parts[i:])
			return false
		}
		s.segments = withSegments(s.segments, p)
	}
	return true
}

// overlaps reports whether s already contains any record of the given segment.
func (s *series) overlaps(other *segment) bool {
	overlaps := func(prev, last machine.Mark) bool { return prev.Seq < other.last.Seq && other.prev.Seq < last.Seq }
	if s.active != nil && overlaps(s.active.prev(), s.active.last()) {
		return true
	}
	return slices.ContainsFunc(s.segments, func(seg *segment) bool { return overlaps(seg.prev, seg.last) })
}
