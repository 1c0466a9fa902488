package replica

import (
	"context"
	"io"
	"time"

	"github.com/concord-kv/concord/internal/storage/snapshot"
)

// Position identifies a log entry and says when it was proposed. It is an alias, so that the state
// machine can use the same type without importing this package.
type Position = struct {
	Index, Term uint64
	// Both timestamps are in milliseconds:
	//   - Now is from the cluster's monotonic clock.
	//   - Wall is the leader's Unix time, or 0 if unknown.
	Now, Wall int64
}

// Machine is the replicated state machine. Only one goroutine calls its methods.
type Machine interface {
	// Apply executes the commands of one entry in order, and sets results[i] to the
	// result of commands[i]. A result may be an error. All members must compute the
	// same results. results is nil if no caller on this member waits for them. Apply is
	// also called for entries without commands. Apply must not retain the commands.
	Apply(at Position, commands [][]byte, results []any)
	// ApplyMembers applies a membership change. Its bytes come from the field Context of a
	// [ConfChange]. If the result is an error, all members reject that ConfChange.
	ApplyMembers(at Position, change []byte) any
	// Snapshot captures the current state. The returned function write writes this
	// state, in another goroutine. The function release is called once, after write.
	Snapshot() (write func(io.Writer) error, release func())
	// Restore replaces the state by a state that Snapshot has written.
	Restore(r io.Reader) error
	// Maintain does a limited amount of cleanup without changing the state, and reports whether
	// more cleanup remains. The replica calls it after each piece of work, such as applying a batch
	// of entries, and repeatedly while the state machine is idle.
	Maintain() (more bool)
	// Hash returns the hash of the state, and the index of the last entry that the hash includes.
	Hash() (index uint64, hash uint64)
}

// LogReader is the part of the log that a Core reads. It contains only durable writes.
type LogReader interface {
	State() HardState
	FirstIndex() uint64
	LastIndex() uint64
	// Term returns the term of entry i, where FirstIndex()-1 <= i <= LastIndex().
	Term(i uint64) (uint64, error)
	// Entries returns entries from lo to hi-1. It returns at least one entry, and stops
	// before the data exceeds maxBytes.
	Entries(lo, hi uint64, maxBytes int64) ([]Entry, error)
}

// Log stores entries and hard state on disk. One goroutine calls Append and
// TruncateBefore; another one calls the methods of LogReader.
type Log interface {
	LogReader
	// Append makes the batches durable, in order. After an error, it is unknown whether
	// the batches are durable, and the replica stops.
	Append(batches ...Batch) error
	// TruncateBefore removes the entries with an index less than i. The disk space may
	// be freed later.
	TruncateBefore(i uint64) error
}

// SnapshotStore stores snapshots on disk. Its methods may be called concurrently.
type SnapshotStore interface {
	// List returns the stored snapshots, newest first.
	List() []SnapshotMeta
	// Create stores a snapshot. When it returns, the snapshot is durable and verified.
	Create(m SnapshotMeta, write func(io.Writer) error) (SnapshotMeta, error)
	// Open returns a reader of the state in the snapshot at index. The reader verifies checksums.
	Open(index uint64) (io.ReadCloser, error)
	// SendTo writes the snapshot at index in the format that Receive reads. If SendTo finds that
	// the snapshot is damaged, later calls of List omit that snapshot.
	SendTo(index uint64, w io.Writer) error
	// Receive stores a snapshot that SendTo wrote on another member. When it returns,
	// the snapshot is durable and verified.
	Receive(r io.Reader) (SnapshotMeta, error)
	// Retain deletes all snapshots except the newest n.
	Retain(n int) error
	// Remove deletes the snapshot at index.
	Remove(index uint64) error
}

// SnapshotMeta describes a snapshot. ConfState is an encoded raftpb.ConfState.
type SnapshotMeta = snapshot.Meta

// Transport sends data to other members.
type Transport interface {
	// Send queues a payload without blocking, and reports whether there was space in
	// the queue. The caller must not modify the payload afterwards.
	Send(to uint64, ch Channel, payload []byte) bool
	// SendStream sends the data that write produces. It returns after ReceiveStream has
	// returned on the other member, or when the transfer makes no progress.
	SendStream(ctx context.Context, to uint64, header []byte, write func(io.Writer) error) error
}

// Observer contains functions that the replica calls after events. They may be nil and
// must not block.
type Observer struct {
	// StateChanged is called when Term, Leader, Role, Leaderless or DiskStalled has changed.
	StateChanged func(State)
	// LogWritten is called after each write of the log.
	LogWritten func(entries int, took time.Duration)
	// EntriesApplied is called after each [Task] with log entries was applied.
	EntriesApplied func(entries int, took time.Duration)
	// SnapshotTaken is called after each attempt to take a snapshot.
	SnapshotTaken func(m SnapshotMeta, took time.Duration, err error)
	// SnapshotInstalled is called after the machine was restored from another member's snapshot.
	SnapshotInstalled func(s SnapshotInfo, took time.Duration)
	// SnapshotSent is called after each attempt to send a snapshot.
	SnapshotSent func(to, index uint64, took time.Duration, err error)
	// MessageRejected is called for each invalid message.
	MessageRejected func(from uint64, err error)
}
