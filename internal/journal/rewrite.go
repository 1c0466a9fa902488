package journal

import (
	"context"
	"errors"
	"io/fs"
	"math"
	"slices"

	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

// rewrite copies the records from after+1 to last of the segment s to new files, without the values that purges
// remove. It skips damaged blocks, and returns a segment for each run of records.
func (j *Journal) rewrite(s *segment, after, last uint64, purges []machine.Purge) ([]*segment, error) {
	r, err := j.openReader(s)
	if err != nil {
		return nil, err
	}
	defer r.close()
	c := &copier{j: j, id: s.id, purges: purges}
	var b block
	err = r.loadHeaders()
	for i := 0; i < len(r.table) && err == nil; i++ {
		if h := &r.table[i]; h.last.Seq < after || h.prev.Seq >= last {
			continue
		}
		if err = r.readBlock(&b, i); err == nil {
			err = r.loadValues(&b)
		}
		if isDamage(err) {
			err = nil
			continue
		}
		for k := 0; k < len(b.records) && err == nil; k++ {
			if seq := b.records[k].Mark.Seq; after < seq && seq <= last {
				err = c.add(&b, &b.records[k])
			}
		}
	}
	if err = errors.Join(err, c.endRun()); err != nil {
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

func (c *copier) add(b *block, r *record) (err error) {
	if o := c.out; o != nil && (o.last() != r.Prev || o.changes%max(o.total, 1) != r.before) {
		if err := c.endRun(); err != nil {
			return err
		}
	}
	if c.out == nil {
		if r.before > 0 {
			return nil // the start of the record is lost
		}
		if c.out, err = c.j.newBuilder(c.id, r.Series, r.Prev); err != nil {
			return err
		}
	}
	switch {
	case r.Series == machine.Admin:
		c.out.addAdmin(&r.Event)
	case r.before == 0:
		c.out.begin(&r.Event, r.total)
	default:
		c.out.event = &r.Event
	}
	for i := range r.changes {
		x := &r.changes[i]
		x.prev.Value, x.now.Value = b.value(&x.prev), b.value(&x.now)
		c.out.addChange(x.key, &x.prev.KeyValue, &x.now.KeyValue, omission(c.purges, r.Mark.Revision, x))
	}
	return c.out.err
}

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

// find returns the segment with a name, or nil. If it is active, find seals it. The caller must hold j.mu.
func (j *Journal) find(name string) *segment {
	for series := range machine.SeriesCount {
		s := &j.series[series]
		if s.active != nil && s.active.written.name == name {
			j.seal(series)
		}
		if i := slices.IndexFunc(s.segments, func(g *segment) bool { return g.name == name }); i >= 0 {
			return s.segments[i]
		}
	}
	return nil
}

// replace replaces the segment old, which can be nil, by new files. If old is no longer part of the journal,
// or if the journal has received some of the records meanwhile, it deletes the new files and returns false.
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
		s.segments = slices.DeleteFunc(slices.Clone(s.segments), func(g *segment) bool { return g == old })
	}
	for i, p := range parts {
		s := &j.series[p.series]
		overlaps := func(prev, last machine.Mark) bool { return prev.Seq < p.last.Seq && p.prev.Seq < last.Seq }
		if j.closed || p.id != j.progress.ID || s.active != nil && overlaps(s.active.prev(), s.active.last()) ||
			slices.ContainsFunc(s.segments, func(g *segment) bool { return overlaps(g.prev, g.last) }) {
			j.removeAll(parts[i:])
			return false
		}
		s.segments = withSegments(s.segments, p)
	}
	return true
}

// repair replaces a damaged segment by its readable records.
func (j *Journal) repair(damage *damageError) error {
	j.rewriting.Lock()
	defer j.rewriting.Unlock()
	return j.repairLocked(damage)
}

func (j *Journal) repairLocked(damage *damageError) error {
	j.mu.Lock()
	old := j.find(damage.name)
	j.mu.Unlock()
	if old == nil {
		return nil // the file was replaced or has expired
	}
	j.report("a file of the journal is damaged; keeping its readable records", damage)
	var parts []*segment
	s, err := j.loadSegment(old.name, old.id, old.series)
	if err == nil && !s.empty() {
		parts, err = j.rewrite(s, old.prev.Seq, old.last.Seq, nil)
	}
	if err != nil && !isDamage(err) {
		return err
	}
	j.replace(old, parts)
	return nil
}

// Verify compares the checksums of one segment, and repairs it if necessary. Each call examines the next segment.
func (j *Journal) Verify() {
	j.rewriting.Lock()
	defer j.rewriting.Unlock()
	j.mu.Lock()
	var all []*segment
	for series := range j.series {
		all = append(all, j.series[series].all(false)...)
	}
	j.mu.Unlock()
	if len(all) == 0 {
		return
	}
	s := all[(slices.IndexFunc(all, func(g *segment) bool { return g.name == j.verified })+1)%len(all)]
	j.verified = s.name
	err := j.verify(s)
	if damage, ok := errors.AsType[*damageError](err); ok {
		err = j.repairLocked(damage)
	}
	if err != nil {
		j.report("cannot verify a file of the journal", err)
	}
}

func (j *Journal) verify(s *segment) error {
	r, err := j.openReader(s)
	if err != nil {
		return err
	}
	defer r.close()
	err = r.loadHeaders()
	var buf []byte
	for i := 0; i < len(r.table) && err == nil; i++ {
		h := &r.table[i]
		if buf, err = r.verifyPart(buf, h.offset+headerSize, h.records); err == nil {
			buf, err = r.verifyPart(buf, h.end()-int64(h.values.stored), h.values)
		}
	}
	for i := 0; i < indexBuckets && r.indexSize > 0 && err == nil; i++ {
		_, err = r.readBucket(i)
	}
	return err
}

// Purged returns the number of purges that the files of the history id include.
func (j *Journal) Purged(id uint64) uint64 {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.progress.ID != id {
		return 0
	}
	return j.progress.Purged
}

// Purge removes the values of all pending purges from the files. It must not be called during a replay.
func (j *Journal) Purge(ctx context.Context) {
	j.rewriting.Lock()
	defer j.rewriting.Unlock()
	j.mu.Lock()
	j.drain()
	h, done := j.position.History, j.progress.Purged
	j.mu.Unlock()
	if h == nil || done >= h.PurgeCount {
		return
	}
	s, err := j.snapshot()
	if err == nil {
		err = s.purge(ctx, done)
	}
	if damage, ok := errors.AsType[*damageError](err); ok {
		err = j.repairLocked(damage)
	} else if err == nil {
		err = j.finishPurge(s.History)
	}
	if err != nil && ctx.Err() == nil && !errors.Is(err, kv.ErrHistoryDisabled) {
		j.report("cannot remove purged values from the journal; trying again", err)
	}
}

func (j *Journal) finishPurge(h *machine.History) error {
	j.mu.Lock()
	defer j.mu.Unlock()
	if h.ID != j.progress.ID || j.closed {
		return nil
	}
	if err := j.removeUnused(); err != nil {
		return err
	}
	if err := j.fs.SyncDir(j.dir); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	j.progress.Purged = h.PurgeCount
	return j.saveProgress()
}

// purge rewrites the segments that contain values of the purges after the first done ones.
func (s *snapshot) purge(ctx context.Context, done uint64) error {
	j := s.j
	purges, complete := s.History.PurgesAfter(done)
	for _, g := range slices.Concat(s.segments[:]...) {
		if g.series == machine.Admin {
			continue
		}
		discard := !complete && g.prev.Revision < s.History.Forgotten
		if found, err := s.hasValues(ctx, g, purges); err != nil {
			return err
		} else if !found && !discard {
			continue
		}
		j.mu.Lock()
		old := j.find(g.name)
		j.mu.Unlock()
		if old == nil {
			continue
		}
		var parts []*segment
		if !discard {
			var err error
			if parts, err = j.rewrite(old, 0, math.MaxUint64, purges); err != nil {
				return err
			}
		}
		if !j.replace(old, parts) {
			return errors.New("the file " + old.name + " was not replaced")
		}
	}
	return nil
}

// hasValues reports whether the segment g contains a value that one of the purges removes.
func (s *snapshot) hasValues(ctx context.Context, g *segment, purges []machine.Purge) (found bool, err error) {
	for i := 0; i < len(purges) && !found && err == nil; i++ {
		f := newFilter(purges[i].Key, purges[i].End)
		f.maxRevision = purges[i].Revision
		scan := &scanner{ctx: ctx, j: s.j, filter: f, segments: []*segment{g}, below: math.MaxUint64}
		for err = scan.next(); err == nil && scan.record != nil && !found; {
			if f.hasRecord(&scan.record.Mark) {
				err = scan.changes(0, func(_ *block, _, _ int, c *change) error {
					found = found || c.omitted == 0 || c.omitted == kv.ValueTooLarge
					return nil
				})
			}
			if err == nil {
				err = scan.next()
			}
		}
		scan.close()
		// The segment can end with the start of a record that could not be completed. A rewrite drops it.
		found = found || g.top > g.last.Revision
	}
	return found, err
}
