package journal

import (
	"errors"
	"slices"

	"github.com/concord-kv/concord/internal/diagnosis/logged"
)

// repair rewrites a damaged history file, keeping only the records that can still be read.
func (j *Journal) repair(damage *damageError) error {
	j.rewriting.Lock()
	defer j.rewriting.Unlock()
	return j.repairLocked(damage)
}

// repairLocked is repair for a caller that holds j.rewriting.
func (j *Journal) repairLocked(damage *damageError) error {
	j.mu.Lock()
	old := j.find(damage.name)
	j.mu.Unlock()
	if old == nil {
		return nil // the file was replaced or has expired
	}
	j.report(logged.JournalDamaged, damage)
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

// Verify checks one segment file against its checksums, and repairs the file if it is damaged.
// Successive calls cycle through all segments.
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
	previous := slices.IndexFunc(all, func(seg *segment) bool { return seg.name == j.lastVerified })
	s := all[(previous+1)%len(all)]
	j.lastVerified = s.name
	err := j.verify(s)
	if damage, ok := errors.AsType[*damageError](err); ok {
		err = j.repairLocked(damage)
	}
	if err != nil {
		j.report(logged.JournalUnverified, err)
	}
}

// verify reads a segment file, and verifies the checksums of its blocks and its index.
func (j *Journal) verify(s *segment) error {
	if err := s.checkComplete(); err != nil {
		return err
	}
	r, err := j.openReader(s)
	if err != nil {
		return err
	}
	defer r.close()
	if err := r.loadHeaders(); err != nil {
		return err
	}
	var buf []byte
	for i := range r.table {
		h := &r.table[i]
		buf, err = r.verifyPart(buf, h.offset+headerSize, h.records)
		if err != nil {
			return err
		}
		buf, err = r.verifyPart(buf, h.end()-int64(h.values.stored), h.values)
		if err != nil {
			return err
		}
	}
	if r.indexSize <= 0 {
		return nil
	}
	for i := range indexBuckets {
		if _, err := r.readBucket(i); err != nil {
			return err
		}
	}
	return nil
}
