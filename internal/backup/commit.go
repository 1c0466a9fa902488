package backup

import (
	"path/filepath"

	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/internal/storage/snapshot"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/internal/storage/wal"
)

// openLogForCommit opens or creates the log of the data directory dir. [commitCluster] appends only
// one record, so a small segment is enough.
func openLogForCommit(fsys vfs.FS, dir string) (*wal.Log, error) {
	return wal.Open(fsys, filepath.Join(dir, "wal"), wal.Options{Synchronous: true, SegmentSize: 1 << 20, Reserve: -1})
}

// commitCluster makes old data the first state of a new cluster. A restore and every form of
// recovery use it. m must list only the new members, and have applied the entry at.
//
// It ends the mismatch alarms, which describe the old members, and stores a snapshot in snapDir. It
// then resets the log to this snapshot with a single durable write.
func commitCluster(fsys vfs.FS, snapDir string, log *wal.Log, m *machine.Machine, at wal.Position) error {
	m.ClearMismatchAlarms()
	var voters []uint64
	for _, member := range m.Members() {
		voters = append(voters, uint64(member.ID))
	}
	meta, err := replica.BootstrapSnapshot(uint64(m.Cluster()), voters)
	if err != nil {
		return err
	}
	status := m.Status()
	meta.Index = at.Index
	meta.Term = at.Term
	meta.Time = int64(status.Time)
	meta.Hash = status.Hash
	snaps, err := snapshot.Open(fsys, snapDir, snapshot.Options{})
	if err != nil {
		return err
	}
	write, release := m.Snapshot()
	defer release()
	if _, err := snaps.Create(meta, write); err != nil {
		return err
	}
	// Make the snapshot's directory durable first. The reset discards all entries, so the data then
	// exists only in the snapshot.
	if err := fsys.SyncDir(filepath.Dir(snapDir)); err != nil {
		return err
	}
	return log.Append(replica.ResetBatch(log.State(), at))
}
