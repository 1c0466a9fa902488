package journal

import (
	"errors"
	"fmt"
	"slices"

	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/kv"
)

// AheadError means that the change history on disk contains a change that the Raft log lacks. The
// history records only entries that were committed and durable in the local log. So this member has
// lost acknowledged log entries.
type AheadError struct {
	// File is the path of the segment with the record.
	File     string
	Revision kv.Revision
}

func (e *AheadError) Error() string {
	return fmt.Sprintf("the log has lost entries: it ends before the change at revision %d, which %s contains", e.Revision, e.File)
}

// CheckFit returns an [*AheadError] if the journal in dir is ahead of a log, and otherwise nil. It
// changes nothing. id is the ID of the history in the snapshot. logEnd is the cluster time after
// the last entry of the log. The stored commit index is not used, because it can be lower than the
// index of an entry that was applied.
//
// Records contain no log index, and revisions are known only after a replay, so CheckFit compares
// cluster times. It does not detect lost entries within the last millisecond of the log, or lost
// entries of a history that started after the snapshot. The journal removes their records later,
// when the state machine announces other records with the same numbers.
func CheckFit(fsys vfs.FS, dir string, id uint64, logEnd kv.Time) error {
	// Ignore a read error, so that the member can still start. This function looks for proof that
	// the Raft log has lost entries, and an unreadable journal is no such proof.
	names, _ := fsys.ReadDir(dir)
	j := &Journal{fs: fsys, dir: dir}
	var newest *segment
	for _, name := range names {
		series, owner, _, ok := parseSegmentName(name)
		if !ok || owner != id {
			continue
		}
		s, err := j.loadSegment(name, id, series)
		if err != nil || s.last.Time <= logEnd {
			continue
		}
		if newest == nil || s.last.Revision > newest.last.Revision {
			newest = s
		}
	}
	if newest == nil {
		return nil
	}
	return &AheadError{File: j.path(newest.name), Revision: newest.last.Revision}
}

// contradicts reports whether the journal holds a record that has the sequence number of m, but
// another revision or time. This can happen after Raft entries were lost, or a cluster was cloned.
//
// The caller must then drop that record. Otherwise a user who undoes a change could restore wrong
// values.
func (j *Journal) contradicts(series machine.Series, m machine.Mark) bool {
	stored, found := j.storedMark(series, m.Seq)
	return found && stored != m
}

// storedMark returns the [machine.Mark] (revision and times) of the stored record with the sequence
// number seq. It returns false if the record is missing or unreadable.
func (j *Journal) storedMark(series machine.Series, seq uint64) (machine.Mark, bool) {
	s := &j.series[series]
	if !s.has(seq) {
		return machine.Mark{}, false
	}
	if s.active != nil && s.active.last().Seq == seq {
		return s.active.last(), true
	}
	cached := len(s.marks) > 0 && s.marks[0].Seq <= seq && seq <= s.marks[len(s.marks)-1].Seq
	if !cached {
		s.marks = j.readMarks(s.all(true), seq)
	}
	if len(s.marks) == 0 {
		return machine.Mark{}, false
	}
	return s.marks[seq-s.marks[0].Seq], true
}

// readMarks finds the journal block in which record number seq ends, and returns the [machine.Mark]
// of each record in that block. It returns nil if the block cannot be read; queries and
// [Journal.Verify] report such errors.
func (j *Journal) readMarks(segments []*segment, seq uint64) []machine.Mark {
	i := slices.IndexFunc(segments, func(seg *segment) bool { return seg.endsRecord(seq) })
	if i < 0 {
		return nil
	}
	r, err := j.openReader(segments[i])
	if err != nil {
		return nil
	}
	defer r.close()
	if err := r.loadHeaders(); err != nil {
		return nil
	}
	var b block
	i = slices.IndexFunc(r.table, func(h header) bool { return h.endsRecord(seq) })
	if i < 0 || r.readBlock(&b, i) != nil {
		return nil
	}
	marks := make([]machine.Mark, len(b.records))
	for k := range b.records {
		marks[k] = b.records[k].Mark
	}
	return marks
}

// dropContradicted removes journal records that disagree with the state machine. The last argument
// is the sequence number of the last record to keep.
func (j *Journal) dropContradicted(series machine.Series, kept uint64) {
	j.report("removing records of the journal", fmt.Errorf("the series %v differs from the log after record %d", series, kept))
	if err := j.dropAfter(series, kept); err != nil {
		j.report("cannot remove records of the journal", err)
		// The wrong records could not be deleted. Forget all segment files of their series, so that
		// queries cannot return these records.
		j.series[series].segments = nil
	}
}

// dropAfter removes the journal records of the given [machine.Series] whose sequence numbers are
// greater than "kept". The caller must hold mu.
func (j *Journal) dropAfter(series machine.Series, kept uint64) error {
	s := &j.series[series]
	s.marks = nil
	if s.active != nil && s.active.last().Seq > kept {
		j.seal(series)
	}
	// Get the pending purges (requests to erase old values), and apply them while rewriting the
	// files below. A Purge call that is already running would miss the rewritten files.
	purges, _ := j.position.History.PurgesAfter(j.progress.Purged)
	for _, seg := range s.segments {
		if seg.last.Seq <= kept {
			continue
		}
		parts, err := j.rewrite(seg, 0, kept, purges)
		if err != nil && !isDamage(err) {
			return err
		}
		if !j.remove(seg.name) {
			j.removeAll(parts)
			return errors.New("the file " + seg.name + " remains")
		}
		others := slices.DeleteFunc(slices.Clone(s.segments), func(other *segment) bool { return other == seg })
		s.segments = withSegments(others, parts...)
	}
	return nil
}
