package journal

import (
	"context"
	"errors"
	"io/fs"
	"math"
	"slices"

	"github.com/concord-kv/concord/internal/diagnosis/logged"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

// Purged returns how many purges (requests to erase values from the history) this member has
// completed on disk. It returns 0 if id is not the journal's current [machine.History.ID].
func (j *Journal) Purged(id uint64) uint64 {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.progress.ID != id {
		return 0
	}
	return j.progress.Purged
}

// Purge executes all unfinished purge commands: it removes the purged values from the segment
// files. It must not be called during a replay of the Raft log.
func (j *Journal) Purge(ctx context.Context) {
	j.rewriting.Lock()
	defer j.rewriting.Unlock()
	j.mu.Lock()
	j.drain()
	h := j.position.History
	done := j.progress.Purged
	j.mu.Unlock()
	if h == nil || done >= h.PurgeCount {
		return
	}
	s, err := j.snapshot()
	if err == nil {
		err = s.purge(ctx, done)
	}
	damage, damaged := errors.AsType[*damageError](err)
	switch {
	case damaged:
		err = j.repairLocked(damage) // the next call continues the purge
	case err == nil:
		err = j.finishPurge(s.History)
	}
	if err != nil && ctx.Err() == nil && !errors.Is(err, kv.ErrHistoryDisabled) {
		j.report(logged.JournalUnpurged, err)
	}
}

// finishPurge records that all purged values are erased from the journal's files.
func (j *Journal) finishPurge(h *machine.History) error {
	j.mu.Lock()
	defer j.mu.Unlock()
	if h.ID != j.progress.ID || j.closed {
		return nil
	}
	// Temporary files can still contain purged values.
	if err := j.removeUnused(); err != nil {
		return err
	}
	if err := j.checkAllLoaded(); err != nil {
		return err
	}
	// Sync the directory to make the file deletions durable. A deleted file could otherwise
	// reappear after a power failure, with values that were meant to be erased.
	if err := j.fs.SyncDir(j.dir); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	j.progress.Purged = h.PurgeCount
	return j.saveProgress()
}

// checkAllLoaded returns an error if the directory has a segment file that the journal does not
// use, such as one that was unreadable at the start. A purge has not searched that file, and the
// next start can load it. The caller must hold j.rewriting and j.mu.
func (j *Journal) checkAllLoaded() error {
	names, err := j.fs.ReadDir(j.dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	loaded := map[string]bool{}
	for i := range j.series {
		s := &j.series[i]
		for _, seg := range s.segments {
			loaded[seg.name] = true
		}
		if s.active != nil {
			loaded[s.active.written.name] = true
		}
	}
	for _, name := range names {
		if series, _, _, isSegment := parseSegmentName(name); isSegment && series != machine.Admin && !loaded[name] {
			return errors.New("the file " + name + " is not loaded, and can contain purged values; make it readable and restart the member")
		}
	}
	return nil
}

// purge rewrites the segment files to erase the values that users have asked to remove from the
// history. The argument done is the number of such requests that are already complete.
func (s *snapshot) purge(ctx context.Context, done uint64) error {
	j := s.j
	purges, complete := s.History.PurgesAfter(done)
	for _, seg := range slices.Concat(s.segments[:]...) {
		if seg.series == machine.Admin {
			continue
		}
		// The state machine remembers only the latest requests to erase values. If an unfinished
		// request was forgotten, its keys are unknown, so discard every segment that is old enough
		// to contain their values.
		discard := !complete && seg.prev.Revision < s.History.Forgotten
		found, err := s.hasValues(ctx, seg, purges)
		if err != nil {
			return err
		}
		if !found && !discard {
			continue
		}
		j.mu.Lock()
		old := j.find(seg.name)
		j.mu.Unlock()
		if old == nil {
			continue
		}
		var parts []*segment
		if !discard {
			parts, err = j.rewrite(old, 0, math.MaxUint64, purges)
			if err != nil {
				return err
			}
		}
		if !j.replace(old, parts) {
			return errors.New("the file " + old.name + " was not replaced")
		}
	}
	return nil
}

// hasValues reports whether the segment seg still contains a value that one of the given purge
// commands must erase.
func (s *snapshot) hasValues(ctx context.Context, seg *segment, purges []machine.Purge) (found bool, err error) {
	for i := 0; i < len(purges) && !found && err == nil; i++ {
		f := newFilter(purges[i].Key, purges[i].End)
		f.maxRevision = purges[i].Revision
		scan := &scanner{ctx: ctx, j: s.j, filter: f, segments: []*segment{seg}, below: math.MaxUint64}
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
		// The scan above skips an incomplete record at the end of the segment. If there is one,
		// assume that it contains a value that must be erased.
		found = found || seg.top > seg.last.Revision
	}
	return found, err
}
