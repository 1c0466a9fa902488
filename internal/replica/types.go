package replica

import (
	"context"
	"io"
	"time"

	"github.com/concord-kv/concord/internal/cluster/transport"
	"github.com/concord-kv/concord/internal/replica/core"
	"github.com/concord-kv/concord/internal/storage/raftlog"
	"github.com/concord-kv/concord/internal/storage/snapshot"
)

// Machine is the replicated state machine. Only one goroutine calls its methods.
type Machine interface {
	core.Machine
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

// Log stores entries and hard state on disk. One goroutine calls Append and
// TruncateBefore; another one calls the methods of LogReader.
type Log interface {
	core.LogReader
	// Append makes the batches durable, in order. After an error, it is unknown whether
	// the batches are durable, and the replica stops.
	Append(batches ...raftlog.Batch) error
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

// Channel separates messages that must not delay each other.
type Channel = transport.Channel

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
	// EntriesApplied is called after each [core.Task] with log entries was applied.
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
