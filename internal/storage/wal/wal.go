package wal

import (
	"errors"
	"fmt"

	"github.com/concord-kv/concord/internal/storage/raftlog"
)

// The contents of the log.
type (
	Entry    = raftlog.Entry
	State    = raftlog.HardState
	Position = raftlog.Position
	Batch    = raftlog.Batch
)

// Options configures a log. The zero value is suitable for a server.
type Options struct {
	// SegmentSize is the maximum size of a segment file in bytes; 0 means 16 MiB. The first segment
	// has 4 MiB, and each further segment is twice as large, up to this maximum. A segment exceeds
	// the maximum only if a single Append needs more space.
	SegmentSize int64
	// Reserve is the size in bytes of a preallocated file whose space the log uses when the disk is
	// full. 0 means SegmentSize; a negative value disables the file.
	Reserve int64
	// Synchronous makes the methods of the log prepare new segments themselves, without
	// a background goroutine. Simulations use it.
	Synchronous bool
}

// Errors of a log. Compare them with errors.Is.
var (
	// ErrCompacted means that TruncateBefore or Reset has removed the requested entry.
	ErrCompacted = errors.New("wal: the entry has been removed from the log")
	// ErrUnavailable means that the requested entry is after the end of the log.
	ErrUnavailable = errors.New("wal: the entry is after the end of the log")
	// ErrFailed means that this or an earlier write or sync failed. The log accepts no
	// more writes, because the content of the disk is unknown until the next Open.
	ErrFailed = errors.New("wal: a write failed, and the log accepts no more writes")
	// ErrNoSpace means that the disk is full, and that the log has used up the space that it had
	// preallocated. Repeat the call when there is space.
	ErrNoSpace = errors.New("wal: no space left on the disk for the log")
	// ErrClosed means that the log was closed.
	ErrClosed = errors.New("wal: the log is closed")
	// ErrFormat means that another release wrote the log in a format that this one does
	// not support.
	ErrFormat = errors.New("wal: unsupported format version")
)

// CorruptError means that the log is damaged. The files were not changed.
type CorruptError struct {
	// File is the path of the damaged file. Offset is the position of the damage in bytes.
	File   string
	Offset int64
	Reason string
}

func (e *CorruptError) Error() string {
	return fmt.Sprintf("wal: %s is damaged at byte %d: %s", e.File, e.Offset, e.Reason)
}
