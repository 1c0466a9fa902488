package datadir

import (
	"errors"
	"io/fs"
	"path/filepath"
	"regexp"
	"slices"
	"syscall"

	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/internal/storage/snapshot"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/internal/storage/wal"
)

// RecoveryDir contains the snapshot that a recovery from one member has written. The recovery takes effect with one write,
// which resets the log to this snapshot. Before that write, no member may load the snapshot.
const RecoveryDir = "recover"

// stagedName matches the names of the files that a recovery writes to RecoveryDir. Other files there are not Concord's, because an
// application can have its own directory with that name.
var stagedName = regexp.MustCompile(`^([0-9a-f]{16}\.snap|[0-9]+\.tmp)$`)

// FinishRecovery cleans up after an interrupted recovery of the cluster from this member. If the recovery has already reset the log,
// FinishRecovery completes it. Otherwise, it removes the files that the recovery has written. It must be called before member.json is
// read, and may be repeated after a crash. dir must be locked, and its log must be closed.
func FinishRecovery(fsys vfs.FS, dir string) error {
	staging := filepath.Join(dir, RecoveryDir)
	names, err := fsys.ReadDir(staging)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR) {
		return nil
	}
	if err != nil {
		return err
	}
	staged := slices.DeleteFunc(slices.Clone(names), func(name string) bool { return !stagedName.MatchString(name) })
	hasForeignFiles := len(staged) < len(names)
	if hasForeignFiles && len(staged) == 0 {
		return nil // the directory belongs to an application
	}
	log, err := wal.Verify(fsys, filepath.Join(dir, "wal"))
	if _, damaged := errors.AsType[*wal.CorruptError](err); damaged {
		return nil // the outcome is unknown, and the caller reports the damage when it opens the log
	}
	if err != nil {
		return err
	}
	// If a recovery of the cluster has reset the log, the log ends at its snapshot. An ordinary log can end there too, so
	// installRecovered also checks that RecoveryDir contains this snapshot.
	endsAtSnapshot := log.Last != 0 && log.Last == log.Snapshot.Index
	if endsAtSnapshot {
		if err := installRecovered(fsys, dir, log.Snapshot); err != nil {
			return err
		}
	}
	// Remove the files that remain in RecoveryDir. Either their recovery has not taken effect, or it is complete and no longer needs
	// them.
	for _, name := range staged {
		if err := RemoveAll(fsys, filepath.Join(staging, name)); err != nil {
			return err
		}
	}
	if hasForeignFiles {
		return fsys.SyncDir(staging)
	}
	if err := RemoveAll(fsys, staging); err != nil {
		return err
	}
	return fsys.SyncDir(dir)
}

// installRecovered moves the snapshot with the position at from RecoveryDir to the snapshots of the member. It does nothing
// if the member already has this snapshot, or if RecoveryDir does not contain it.
func installRecovered(fsys vfs.FS, dir string, at wal.Position) error {
	snaps, err := snapshot.Open(fsys, filepath.Join(dir, "snap"), snapshot.Options{})
	if err != nil {
		return err
	}
	staged, err := snapshot.Open(fsys, filepath.Join(dir, RecoveryDir), snapshot.Options{})
	if err != nil {
		return err
	}
	matches := func(m snapshot.Meta) bool { return m.Index == at.Index && m.Term == at.Term }
	if slices.ContainsFunc(snaps.List(), matches) || !slices.ContainsFunc(staged.List(), matches) {
		return nil
	}
	// Open the log once, because that makes its last write durable. After a failed sync, the write that has reset the log may exist
	// only in the page cache. A power failure could then leave the old log together with the recovered snapshot.
	log, err := wal.Open(fsys, filepath.Join(dir, "wal"), wal.Options{Synchronous: true, SegmentSize: 1 << 20, Reserve: -1})
	if err != nil {
		return err
	}
	if err := log.Close(); err != nil {
		return err
	}
	// Clear the flags in member.json before the recovered snapshot is moved out of RecoveryDir. In the opposite order, a crash between
	// the two actions would leave the flags set forever, because this function returns early once the snapshot has been moved.
	if err := clearOldClusterFlags(fsys, dir); err != nil {
		return err
	}
	return staged.MoveTo(snaps, at.Index)
}

// clearOldClusterFlags clears the flags in member.json that describe the member's state before the recovery: that it was removed, has
// lost log entries, or has data that differs from the cluster. Otherwise, the next start would refuse or discard the recovered data.
func clearOldClusterFlags(fsys vfs.FS, dir string) error {
	f, err := memberfile.Load(fsys, dir)
	if _, damaged := errors.AsType[*memberfile.CorruptError](err); damaged || errors.Is(err, fs.ErrNotExist) {
		return nil // the caller reports this when it reads the file
	}
	if err != nil {
		return err
	}
	f.Left = false
	f.RejoinAt = nil
	f.LogLost = false
	f.DataMismatch = false
	return memberfile.Save(fsys, dir, f)
}
