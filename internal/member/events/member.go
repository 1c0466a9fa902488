package events

import (
	"errors"
	"sync"
	"time"

	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/internal/storage/snapshot"
	"github.com/concord-kv/concord/internal/storage/wal"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/observe"
)

// raftState is the member's state in Raft. mu is held while observers are called, so that they
// receive all changes in order.
type raftState struct {
	mu         sync.Mutex
	recovering bool // the member applies the log of its previous run
	current    replica.State
	reported   observe.State
	isLearner  func() bool
}

var roles = map[replica.Role]kv.Role{
	replica.Follower: kv.Follower, replica.PreCandidate: kv.PreCandidate,
	replica.Candidate: kv.Candidate, replica.Leader: kv.LeaderRole, replica.Learner: kv.LearnerRole,
}

// RoleOf converts a [replica.Role] to the corresponding [kv.Role].
func RoleOf(r replica.Role) kv.Role { return roles[r] }

func (e *Events) role() string {
	e.raft.mu.Lock()
	defer e.raft.mu.Unlock()
	return e.raft.reported.Role
}

// raftChanged calls change, and reports the Raft state to observers if the call has modified it.
func (e *Events) raftChanged(change func(*raftState)) {
	s := &e.raft
	s.mu.Lock()
	defer s.mu.Unlock()
	change(s)
	last := s.reported
	next := observe.State{
		Member: last.Member, Before: last.Before, Term: s.current.Term, Leader: s.current.Leader,
		Leaderless: s.current.Leaderless, Stalled: s.current.DiskStalled,
	}
	next.Role = roles[s.current.Role].String()
	switch {
	case s.recovering && s.current.Role == replica.Follower:
		next.Role = "recovering"
	case s.current.Role == replica.Follower && s.isLearner():
		next.Role = kv.LearnerRole.String()
	}
	if next == last {
		return
	}
	next.Before = last.Role
	s.reported = next
	if f := e.Hub.Load().State; f != nil {
		f(next)
	}
	switch {
	case next.Stalled && !last.Stalled:
		e.Disk(observe.DiskStalled)
	case last.Stalled && !next.Stalled:
		e.Disk(observe.DiskRecovered)
	}
}

// Disk reports that a problem with the disk started or ended.
func (e *Events) Disk(kind observe.DiskKind) {
	if f := e.Hub.Load().Disk; f != nil {
		f(observe.Disk{Kind: kind})
	}
}

// WrapObserver returns a copy of the replica's callbacks r that also reports snapshots and changes
// of the Raft state to the observers that are registered with e.
func (e *Events) WrapObserver(r replica.Observer) replica.Observer {
	stateChanged, snapshotTaken := r.StateChanged, r.SnapshotTaken
	r.StateChanged = func(s replica.State) {
		stateChanged(s)
		e.raftChanged(func(r *raftState) { r.current = s })
	}
	r.SnapshotTaken = func(m snapshot.Meta, took time.Duration, err error) {
		snapshotTaken(m, took, err)
		ev := observe.Snapshot{Kind: observe.SnapshotCreated, Index: m.Index, Bytes: m.Size, Duration: took, Err: err}
		if err != nil {
			ev.Kind = observe.SnapshotFailed
		}
		e.snapshot(ev)
	}
	r.SnapshotInstalled = func(s replica.SnapshotInfo, took time.Duration) {
		e.snapshot(observe.Snapshot{Kind: observe.SnapshotInstalled, Index: s.Index, Bytes: s.Size, Duration: took})
	}
	r.SnapshotSent = func(to, index uint64, took time.Duration, err error) {
		if err == nil {
			e.snapshot(observe.Snapshot{Kind: observe.SnapshotSent, Index: index, Peer: to, Duration: took})
		}
	}
	return r
}

func (e *Events) snapshot(ev observe.Snapshot) {
	if f := e.Hub.Load().Snapshot; f != nil {
		ev.Member = e.member
		f(ev)
	}
}

// MemberFailed is called with the error that ended the member. If the cause is a log entry with an
// unknown command, it reports this entry to observers.
func (e *Events) MemberFailed(err error) {
	var unknown *machine.CommandError
	if f := e.Hub.Load().Apply; f != nil && errors.As(err, &unknown) {
		f(observe.Apply{Kind: observe.UnknownCommand, Index: uint64(unknown.Index)})
	}
}

// Peer reports a changed connection to a member, or a ping response, to observers.
func (e *Events) Peer(kind observe.TransportKind, id uint64, roundTrip time.Duration) {
	if f := e.Hub.Load().Transport; f != nil {
		f(observe.Transport{Kind: kind, Peer: id, RoundTrip: roundTrip})
	}
}

// AppendLog appends batches to the write-ahead log. On success, it reports the size and duration of
// the write to the observers.
func (e *Events) AppendLog(log *wal.Log, batches []wal.Batch) error {
	f := e.Hub.Load().Disk
	if f == nil {
		return log.Append(batches...)
	}
	ev := observe.Disk{Kind: observe.DiskWritten}
	for i := range batches {
		ev.Entries += len(batches[i].Entries)
		for k := range batches[i].Entries {
			ev.Bytes += int64(len(batches[i].Entries[k].Data))
		}
	}
	start := time.Now()
	err := log.Append(batches...)
	ev.Duration = time.Since(start)
	ev.Sync = log.LastSyncDuration()
	if err == nil {
		f(ev)
	}
	return err
}
