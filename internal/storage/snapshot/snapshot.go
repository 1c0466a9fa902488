package snapshot

import (
	"errors"
	"fmt"
)

// Meta describes a snapshot.
type Meta struct {
	// Index and Term identify the last entry that the state includes.
	Index, Term uint64
	// ConfState is the Raft configuration at Index, encoded by the caller. Its maximum
	// size is 1 MiB.
	ConfState []byte
	Cluster   uint64
	// Time is the cluster time of the log entry at Index, in milliseconds.
	Time int64
	// Hash is the running state hash at Index.
	Hash uint64
	// Size is the length of the state in bytes. The functions that write a snapshot set it.
	Size int64
}

// Options configures a store. The zero value is suitable for a server.
type Options struct {
	// ChunkSize is the number of state bytes per checksum. 0 means 256 KiB; the maximum is 16 MiB.
	ChunkSize int
}

var (
	// ErrNotFound means that the snapshot does not exist.
	ErrNotFound = errors.New("snapshot: not found")
	// ErrFormat means that this program does not support the format version of the file.
	ErrFormat = errors.New("snapshot: unsupported format version")
)

// CorruptError reports damage in a snapshot.
type CorruptError struct {
	// File is the path; it is empty for a stream. Offset is the position of the damage in bytes.
	File   string
	Offset int64
	Reason string
}

func (e *CorruptError) Error() string {
	name := e.File
	if name == "" {
		name = "the snapshot stream"
	}
	return fmt.Sprintf("snapshot: %s is damaged at byte %d: %s", name, e.Offset, e.Reason)
}
