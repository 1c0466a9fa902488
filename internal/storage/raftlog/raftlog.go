// Package raftlog defines the contents of a Raft log. Package wal stores them. They have their own
// package so that the deterministic core of a replica imports no code that does I/O.
package raftlog

// Entry is one entry of the replicated log.
type Entry struct {
	Index, Term uint64
	// Type is the type of the entry. The caller defines it, and the log only stores it.
	Type uint8
	Data []byte
}

// HardState is Raft's durable state: term, vote and commit index.
type HardState struct{ Term, Vote, Commit uint64 }

// Position identifies a log entry, for example the last entry that a snapshot includes.
type Position struct{ Index, Term uint64 }

// Batch is a set of changes that become durable together: after a crash, the log
// contains either all of them or none.
type Batch struct {
	// Entries are new log entries with consecutive indexes. The first index must be at most
	// LastIndex()+1. Existing entries with this index or a higher one are removed.
	Entries []Entry
	// State replaces the stored hard state of Raft. The zero State changes nothing.
	State HardState
	// Snapshot tells the log that a snapshot on disk covers the entries up to this position. The
	// zero Position means no change. The index must be between FirstIndex()-1 and the last entry,
	// unless the field Reset is true.
	Snapshot Position
	// Reset removes all existing entries before Entries are added. Reset requires
	// Snapshot: the next entry follows the position of that snapshot.
	Reset bool
}
