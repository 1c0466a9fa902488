package wal

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/concord-kv/concord/internal/storage/vfs"
)

// TruncateDamaged removes the first damage in the log in dir, and everything after it.
// It returns the damage, or nil if the log is intact. All removed entries are lost,
// including acknowledged ones. Use it only if no other member has the data, and if the
// member will not vote again with its old ID.
//
// If no complete write remains, or if required segments are missing, it removes all
// segments.
func TruncateDamaged(fs vfs.FS, dir string) (first *CorruptError, err error) {
	for {
		f, err := scanDir(fs, dir, os.O_RDWR)
		var damage *CorruptError
		if !errors.As(err, &damage) {
			return first, errors.Join(err, f.close())
		}
		if first == nil {
			first = damage
		}
		if err := errors.Join(f.removeDamage(damage), f.close()); err != nil {
			return first, fmt.Errorf("truncate damaged log: %w", err)
		}
	}
}

// removeDamage cuts off the damaged part of the log. Each call must change a file, or
// TruncateDamaged would loop forever.
func (f *recovery) removeDamage(damage *CorruptError) error {
	endPath := filepath.Join(f.dir, endName)
	if damage.File != endPath {
		if err := f.truncateAfterLastWrite(damage); err != nil {
			return err
		}
		if !f.hasEndFile {
			return nil
		}
	}
	// This file records where the log ends, so remove it last. Without it, a partly truncated log
	// could look intact.
	if err := f.fs.Remove(endPath); err != nil {
		return err
	}
	return f.fs.SyncDir(f.dir)
}

// truncateAfterLastWrite removes everything after the last complete write of the log.
func (f *recovery) truncateAfterLastWrite(damage *CorruptError) error {
	numbers, err := f.listSegments()
	if err != nil {
		return err
	}
	keep := uint64(0) // last segment to retain
	damaged, _ := parseSegmentName(filepath.Base(damage.File))
	writesWereRead := f.lastUsed >= 0
	// Check that the beginning of the log exists. If the damaged segment precedes the first one on
	// disk, the beginning is missing, and no part of the log can be kept.
	hasBeginning := writesWereRead && damaged >= f.segments[0].header.number
	switch {
	case hasBeginning && f.segments[f.lastUsed].hasWrites():
		seg := f.segments[f.lastUsed]
		keep = seg.header.number
		if err := seg.clearTail(); err != nil {
			return err
		}
	case !writesWereRead && damaged > numbers[0]:
		keep = damaged - 1 // the header of this segment is damaged, and the earlier segments were not read yet
	}
	for _, n := range numbers {
		if n > keep {
			if err := f.fs.Remove(segmentPath(f.dir, n)); err != nil {
				return err
			}
		}
	}
	return f.fs.SyncDir(f.dir)
}

// clearTail cuts the segment off after its last complete write, appends a few zeroed sectors, and
// syncs the file. Without the zeros, checkLength could report the file as truncated.
func (s *segment) clearTail() error {
	end := s.used.Load() * sectorSize
	if err := s.file.Truncate(end); err != nil {
		return err
	}
	if err := s.file.Truncate(end + minSegmentSize); err != nil {
		return err
	}
	return s.file.Sync()
}
