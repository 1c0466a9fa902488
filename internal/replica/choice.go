package replica

import (
	"errors"
	"fmt"
	"log/slog"
	"slices"

	"github.com/concord-kv/concord/internal/replica/core"
	"github.com/concord-kv/concord/internal/storage/raftlog"
	"github.com/concord-kv/concord/internal/storage/snapshot"
	"github.com/concord-kv/concord/internal/storage/wal"
)

// Stored is the data that a stopped member has on its disk.
type Stored struct {
	// ID and Cluster identify the member. They are 0 if they are unknown.
	ID, Cluster uint64
	Log         core.LogReader
	// Snapshots are sorted, newest first.
	Snapshots []SnapshotMeta
}

// Choice describes the state in a data directory: a snapshot, and the log entries that follow it.
type Choice struct {
	// Snapshot is the snapshot that ChooseSnapshot has loaded. Its index is 0 if none was loaded.
	Snapshot SnapshotMeta
	// ReplacesLog is true if the log must be ignored, because it does not contain the last entry
	// that the snapshot covers.
	ReplacesLog bool
	// Commit and Last are the indexes of the last committed entry and the last entry. Both are at
	// least Snapshot.Index.
	Commit, Last uint64
	// Contradicted lists the snapshots that cannot be used, because they conflict with the
	// committed entries of the log.
	Contradicted []SnapshotMeta
}

// MismatchError means that the log or the snapshots have lost data. The member must not run with
// its old member ID again, because it may have lost votes or acknowledged entries.
type MismatchError struct{ Reason string }

func (e *MismatchError) Error() string { return e.Reason }

func mismatch(format string, args ...any) error {
	return &MismatchError{Reason: fmt.Sprintf(format, args...)}
}

// IsDamage reports whether err means that the log or the snapshots are damaged or incomplete.
func IsDamage(err error) bool {
	_, damagedLog := errors.AsType[*wal.CorruptError](err)
	_, damagedSnapshot := errors.AsType[*snapshot.CorruptError](err)
	_, lost := errors.AsType[*MismatchError](err)
	return damagedLog || damagedSnapshot || lost
}

// ErrOtherCluster means that a snapshot was copied from the data directory of another cluster.
var ErrOtherCluster = errors.New("the snapshot belongs to another cluster")

// logRelation describes where the last entry of a snapshot lies relative to the log, and whether
// the two agree.
type logRelation int

const (
	inLog        logRelation = iota // the log contains the snapshot's last entry, or starts directly after that entry
	beforeLog                       // entries are missing between the snapshot and the start of the log
	afterLog                        // the snapshot is newer than the committed entries, and the log lacks its last entry
	contradicted                    // the snapshot conflicts with the committed entries
)

// ChooseSnapshot selects the snapshot and the log entries that form the state of a member. It
// writes nothing. It calls load for each candidate, newest first, until one call succeeds.
//
// After an error, the member must not start. The Choice then describes the newest data that is
// readable, if there is any. The error is a [*MismatchError], or wraps the errors of load.
func ChooseSnapshot(s Stored, load func(SnapshotMeta) error) (Choice, error) {
	var c Choice
	var failed error
	for _, m := range s.Snapshots {
		if s.Cluster != 0 && m.Cluster != s.Cluster {
			failed = errors.Join(failed, fmt.Errorf("snapshot %d of cluster %x: %w", m.Index, m.Cluster, ErrOtherCluster))
			continue
		}
		relation, err := relationToLog(m, s.Log)
		if err != nil {
			return c, err
		}
		if relation == contradicted {
			c.Contradicted = append(c.Contradicted, m)
			continue
		}
		if err := load(m); err != nil {
			failed = errors.Join(failed, fmt.Errorf("snapshot %d: %w", m.Index, err))
			continue
		}
		c.Snapshot = m
		c.Commit = m.Index
		c.Last = m.Index
		c.ReplacesLog = relation != inLog
		if relation == inLog {
			c.Last = s.Log.LastIndex()
			c.Commit = max(m.Index, commitInLog(s.Log))
		}
		if relation == beforeLog {
			return c, s.missingSnapshot(failed)
		}
		return c, s.checkLogEnd(c)
	}
	hasNoDataYet := len(s.Snapshots) == len(c.Contradicted) && s.Log.LastIndex() == 0
	if hasNoDataYet {
		return c, s.checkLogEnd(c)
	}
	return c, s.missingSnapshot(failed)
}

// commitInLog returns the commit index that is stored in the log, limited to the range
// [FirstIndex-1, LastIndex]. The lower bound is safe, because compaction removes only committed
// entries.
func commitInLog(log core.LogReader) uint64 {
	return min(max(log.State().Commit, log.FirstIndex()-1), log.LastIndex())
}

func relationToLog(m SnapshotMeta, log core.LogReader) (logRelation, error) {
	if m.Index == 0 { // up to version 0.4.0, a new member with a full disk could write such an empty snapshot
		return contradicted, nil
	}
	if m.Index+1 < log.FirstIndex() {
		return beforeLog, nil
	}
	if m.Index <= log.LastIndex() {
		term, err := log.Term(m.Index)
		if err != nil {
			return 0, err
		}
		// Compare the term too, because a former leader can have an uncommitted entry at the index
		// of the snapshot. The snapshot must replace such an entry.
		if term == m.Term {
			return inLog, nil
		}
	}
	commit := commitInLog(log)
	commitTerm, err := log.Term(commit)
	if err != nil {
		return 0, err
	}
	// The log lacks the snapshot's last entry, so accept the snapshot only if it is newer than all
	// committed entries. An older snapshot may predate a disaster recovery, and loading it would
	// lose all writes since then.
	if m.Index <= commit || m.Term < commitTerm {
		return contradicted, nil
	}
	return afterLog, nil
}

// missingSnapshot returns the error for a log without a usable snapshot. It wraps the given errors
// from loading the snapshots, so that the caller can tell whether the data is damaged. A lack of
// memory or file descriptors, for example, is no reason to discard the data.
func (s Stored) missingSnapshot(failed error) error {
	first, last := s.Log.FirstIndex(), s.Log.LastIndex()
	switch {
	case failed != nil:
		return fmt.Errorf("no valid snapshot for the log, which has entries %d to %d: %w", first, last, failed)
	case len(s.Snapshots) == 0:
		return mismatch("the data directory contains a log, but its snap directory with the snapshots is missing")
	}
	return mismatch("no snapshot fits the log, which has entries %d to %d", first, last)
}

// checkLogEnd returns an error if the commit index or the chosen snapshot proves that entries are
// missing from the end of the log.
func (s Stored) checkLogEnd(c Choice) error {
	state, last := s.Log.State(), s.Log.LastIndex()
	neverWritten := state == raftlog.HardState{} && last == 0
	switch {
	case neverWritten && c.Snapshot.Index != 0:
		return mismatch("the data directory contains snapshots, but its wal directory with the log is missing")
	case state.Commit > last:
		return mismatch("the log ends at entry %d, but entry %d was committed", last, state.Commit)
	case c.ReplacesLog && isOnlyVoter(s.ID, c.Snapshot):
		// The log ends before the snapshot. A sole voter creates its snapshots from its own log, so
		// its log must have lost entries.
		//
		// With several voters, this would be no error. A follower can store the leader's snapshot,
		// and crash before it resets its log.
		return mismatch("the log ends at entry %d, and lacks the last entry of this member's own snapshot %d", last, c.Snapshot.Index)
	}
	return nil
}

func isOnlyVoter(id uint64, m SnapshotMeta) bool {
	info, err := snapshotInfo(m)
	return err == nil && slices.Equal(info.ConfState.GetVoters(), []uint64{id}) && len(info.ConfState.GetVotersOutgoing()) == 0
}

// RestoreState restores cfg.Machine from the snapshot that [ChooseSnapshot] selects, and prepares
// the storage for [core.New]. It uses only the fields ID, Cluster, Machine, Log, Snapshots and
// Logger. It writes nothing if ChooseSnapshot fails.
func RestoreState(cfg Config) (SnapshotInfo, error) {
	logger := cfg.Logger
	if logger == nil {
		logger = slog.New(slog.DiscardHandler)
	}
	var info SnapshotInfo
	stored := Stored{ID: cfg.ID, Cluster: cfg.Cluster, Log: cfg.Log, Snapshots: cfg.Snapshots.List()}
	choice, err := ChooseSnapshot(stored, func(m SnapshotMeta) (err error) {
		info, err = snapshotInfo(m)
		if err == nil {
			err = restore(cfg, m.Index)
		}
		if err != nil {
			logger.Error("cannot restore snapshot", "index", m.Index, "error", err)
		}
		return err
	})
	if err != nil {
		return SnapshotInfo{}, err
	}
	// Remove the snapshots that conflict with the log now. The regular cleanup compares only
	// indexes, so it could keep one of them and delete a usable snapshot instead.
	for _, m := range choice.Contradicted {
		logger.Warn("removing a snapshot that contradicts the log", "index", m.Index, "term", m.Term)
		if err := cfg.Snapshots.Remove(m.Index); err != nil {
			return SnapshotInfo{}, err
		}
	}
	if choice.ReplacesLog {
		logger.Info("installing a snapshot that was received before the last stop", "index", info.Index)
		if err := cfg.Log.Append(ResetBatch(cfg.Log.State(), raftlog.Position{Index: info.Index, Term: info.Term})); err != nil {
			return SnapshotInfo{}, fmt.Errorf("reset the log to snapshot %d: %w", info.Index, err)
		}
	}
	return info, nil
}

// ResetBatch returns a log write that discards all entries, so that the log continues after a
// snapshot. Pass the log's current hard state and the snapshot's position.
func ResetBatch(state raftlog.HardState, at raftlog.Position) raftlog.Batch {
	if at.Term > state.Term {
		state = raftlog.HardState{Term: at.Term} // the vote belongs to the old term
	}
	state.Commit = at.Index
	return raftlog.Batch{State: state, Snapshot: at, Reset: true}
}

// LastTime returns the latest timestamp in the snapshot and in the log up to the given index.
func LastTime(log core.LogReader, from SnapshotMeta, last uint64) (int64, error) {
	return core.LastTime(log, SnapshotInfo{Index: from.Index, Time: from.Time}, last)
}
