package wal

import (
	"errors"
	"os"

	"github.com/concord-kv/concord/internal/storage/vfs"
)

// Report is the result of Verify.
type Report struct {
	Segments    []SegmentInfo
	First, Last uint64
	State       State
	Snapshot    Position
	// CommitTerm is the term of the entry at State.Commit, or 0 if it is unknown.
	CommitTerm uint64
	// Torn is set if a crash interrupted the last write. This is not damage: Open
	// ignores that write.
	Torn bool
}

// SegmentInfo describes one segment file.
type SegmentInfo struct {
	File string
	// Size is the length of the file. Used is the length of the log data in it. Both are in bytes.
	Size, Used int64
	// First and Last are the lowest and highest entry index in the file, including
	// replaced entries. Both are 0 if the file has no entries.
	First, Last uint64
}

// Verify reads the complete log in dir and changes nothing. If the log is damaged, the
// report covers the part before the damage.
func Verify(fs vfs.FS, dir string) (Report, error) {
	f, err := scanDir(fs, dir, os.O_RDONLY)
	r := Report{First: f.index.first(), Last: f.index.last, State: f.index.state, Snapshot: f.index.snapshot, Torn: f.torn}
	if runs := f.index.termRuns; len(runs) > 0 && runs[0].index <= r.State.Commit {
		r.CommitTerm, _ = f.index.term(r.State.Commit)
	}
	for _, s := range f.segments {
		info := SegmentInfo{File: s.path, Size: s.size, First: s.lowest, Last: s.highest}
		if used := s.used.Load(); used > 1 {
			info.Used = used * sectorSize
		}
		r.Segments = append(r.Segments, info)
	}
	return r, errors.Join(err, f.close())
}
