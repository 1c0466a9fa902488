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

// RecoveryDir holds the snapshot that a disaster recovery prepares. A member must not load this
// snapshot until the recovery is committed. The recovery commits with a single write, which resets
// the Raft log to the snapshot.
const RecoveryDir = "recover"

// stagedName matches the names of the files that a recovery writes to RecoveryDir. Other files
// there are not Concord's, because an application can have its own directory with that name.
var stagedName = regexp.MustCompile(`^([0-9a-f]{16}\.snap|[0-9]+\.tmp)$`)

// FinishRecovery cleans up after an interrupted disaster recovery in dir. If the Raft log was
// already reset, it completes the recovery. Otherwise it deletes the recovery's files.
//
// Call it before reading member.json. dir must be locked, and the log must be closed. The call may
// be repeated after a crash.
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
	// If the log ends at a snapshot, a disaster recovery may have crashed before installing that
	// snapshot. installRecovered checks this, and finishes the job.
	endsAtSnapshot := log.Last != 0 && log.Last == log.Snapshot.Index
	if endsAtSnapshot {
		if err := installRecovered(fsys, dir, log.Snapshot); err != nil {
			return err
		}
	}
	// The remaining files in RecoveryDir are no longer needed: the recovery that wrote them is
	// either complete, or never took effect.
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

// installRecovered moves the snapshot that a recovery has prepared in RecoveryDir to the member's
// snapshot directory. The given log position identifies the snapshot. Nothing happens if the
// snapshot is already installed, or is missing from RecoveryDir.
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
	// Open the log just to sync it, because the recovery's reset of the log may not be durable yet.
	// A power failure must not leave the old log together with the new snapshot.
	log, err := wal.Open(fsys, filepath.Join(dir, "wal"), wal.Options{Synchronous: true, SegmentSize: 1 << 20, Reserve: -1})
	if err != nil {
		return err
	}
	if err := log.Close(); err != nil {
		return err
	}
	// Clear the obsolete flags in member.json first. Once the snapshot is installed, the recovery
	// counts as complete, so a restart after a crash would skip this step.
	if err := clearOldClusterFlags(fsys, dir); err != nil {
		return err
	}
	return staged.MoveTo(snaps, at.Index)
}

// clearOldClusterFlags clears the flags in member.json that a disaster recovery makes obsolete,
// such as "was removed". They would make the next start refuse or discard the recovered data.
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
	f.LostIndex = 0
	return memberfile.Save(fsys, dir, f)
}
