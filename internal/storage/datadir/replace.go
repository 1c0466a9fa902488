package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/kv"
)

// These subdirectories are used to replace a member's data. Their names record the current step, so
// that [FinishReplace] can continue after a crash.
//
// Swapping the data directory itself would not work if it is a mount point or a symlink, or if its
// parent is read-only.
const (
	BuildingDir   = "new.building"   // Step 1: the new data is being written. The existing data is still valid.
	CompleteDir   = "new.complete"   // Step 2: the new data is valid. The old data is being moved to replacedDir.
	InstallingDir = "new.installing" // Step 3: the new data is being moved into the data directory.
	replacedDir   = "replaced"       // Step 4, if only this name remains: the old data is being moved aside.
)

// KeysDir is the directory in which a key rotation stores this machine's new cryptographic keys. It
// can be inside the data directory, but does not count as member data.
const KeysDir = "rotated-keys"

// DiagnosisDir contains the member's log of diagnostic events. It is kept when the data is
// replaced, because these events explain why the replacement happened.
const DiagnosisDir = "diagnosis"

// AbsencesFile records for how long other members have been absent. It is optional, and does not
// count as member data.
const AbsencesFile = "absences.json"

// isData reports whether name belongs to the data of a member. An application can keep other files
// in the directory.
func isData(name string) bool {
	switch name {
	case memberfile.Name, memberfile.Name + ".tmp", memberfile.BranchesName, memberfile.BranchesName + ".tmp", memberfile.ReserveName,
		memberfile.ReasonName, "wal", "snap", "history", "recover":
		return true
	}
	return false
}

// DataNames lists the files and directories in dir that belong to the current data of its member.
func DataNames(fsys vfs.FS, dir string) ([]string, error) {
	names, err := fsys.ReadDir(dir)
	return slices.DeleteFunc(names, func(name string) bool { return !isData(name) }), err
}

// Contents lists all names in dir, including the files of other programs. It omits only Concord's
// auxiliary files, such as the lock file.
func Contents(fsys vfs.FS, dir string) ([]string, error) {
	names, err := fsys.ReadDir(dir)
	return slices.DeleteFunc(names, isAuxiliary), err
}

// isAuxiliary reports whether name is a file that Concord or the file system keeps beside the data
// of a member.
func isAuxiliary(name string) bool {
	switch name {
	case "LOCK", "lost+found", DiagnosisDir, KeysDir, KeysDir + ".old", BuildingDir, CompleteDir, InstallingDir, replacedDir,
		AbsencesFile, AbsencesFile + ".tmp", ".cache": // the last one if the directory is also the home
		return true
	}
	return strings.HasPrefix(name, "aside-")
}

// BeginReplace durably creates an empty BuildingDir. If an interrupted command has left one,
// BeginReplace empties it, so that dir is never without this mark. dir must be locked.
func BeginReplace(fsys vfs.FS, dir string) (existed bool, _ error) {
	build := filepath.Join(dir, BuildingDir)
	names, err := fsys.ReadDir(build)
	if errors.Is(err, fs.ErrNotExist) {
		if err := fsys.MkdirAll(build); err != nil {
			return false, err
		}
		return false, fsys.SyncDir(dir)
	}
	for _, name := range names {
		err = errors.Join(err, RemoveAll(fsys, filepath.Join(build, name)))
	}
	return true, err
}

// Replace replaces the data in dir by the data in the subdirectory BuildingDir. It returns the new
// path of the old data, or "" if there was none. dir must be locked.
func Replace(fsys vfs.FS, dir string) (aside string, err error) {
	// The rename below marks the new data as complete, so that data must be durable first. The
	// caller has synced the files. Sync their directory too.
	if err := fsys.SyncDir(filepath.Join(dir, BuildingDir)); err != nil {
		return "", err
	}
	if err := renameStage(fsys, dir, BuildingDir, CompleteDir); err != nil {
		return "", err
	}
	return FinishReplace(fsys, dir)
}

// renameStage durably records which step of [Replace] comes next, by renaming the staging
// directory. Call it before the step moves any files, so that the step is resumed after a crash.
func renameStage(fsys vfs.FS, dir, from, to string) error {
	if err := fsys.Rename(filepath.Join(dir, from), filepath.Join(dir, to)); err != nil {
		return err
	}
	return fsys.SyncDir(dir)
}

// FinishReplace runs the remaining steps of [Replace], and may be repeated after a crash. It never
// installs incomplete data. It returns the new path of the old data, or "". dir must be locked.
func FinishReplace(fsys vfs.FS, dir string) (aside string, err error) {
	names, err := fsys.ReadDir(dir)
	if err != nil {
		return "", err
	}
	data, err := DataNames(fsys, dir)
	if err != nil {
		return "", err
	}
	// Find out which steps of replacing the data remain. Each unfinished step leaves a subdirectory
	// with a known name.
	mustMoveOld := slices.Contains(names, CompleteDir)
	mustInstallNew := mustMoveOld || slices.Contains(names, InstallingDir)
	mustMoveAside := mustMoveOld || slices.Contains(names, replacedDir)

	// Report an error if dir contains only the incomplete data of an interrupted restore.
	// Otherwise, the directory would look new, and the member would start empty instead of with the
	// backup.
	onlyIncompleteData := !mustInstallNew && len(data) == 0 && slices.Contains(names, BuildingDir)
	if onlyIncompleteData {
		return "", kv.Errorf(kv.FailedPrecondition, "%s has no data, because a backup restore was interrupted; "+
			"repeat that command, or delete %s to start without data", dir, filepath.Join(dir, BuildingDir))
	}
	if mustMoveOld {
		// Move the old data files out of the way.
		if err := moveFiles(fsys, dir, filepath.Join(dir, replacedDir), data); err != nil {
			return "", err
		}
		// Rename the staging directory to record that all old data files have left dir. Old and new
		// files can have the same names, so a recovery after a crash could not otherwise tell them
		// apart.
		if err := renameStage(fsys, dir, CompleteDir, InstallingDir); err != nil {
			return "", err
		}
	}
	if mustInstallNew {
		if err := installNew(fsys, dir); err != nil {
			return "", err
		}
	}
	if mustMoveAside {
		return moveAside(fsys, dir)
	}
	return "", nil
}

// InstallComplete locks dir and calls [FinishReplace] if an interrupted command has left complete
// new data there. Otherwise it does nothing.
func InstallComplete(fsys vfs.FS, dir string) error {
	names, _ := fsys.ReadDir(dir) // the caller reports an error when it opens the directory
	if !slices.Contains(names, CompleteDir) && !slices.Contains(names, InstallingDir) {
		return nil
	}
	unlock, err := fsys.Lock(filepath.Join(dir, "LOCK"))
	if err != nil {
		return err
	}
	_, err = FinishReplace(fsys, dir)
	return errors.Join(err, unlock.Close())
}

// installNew moves the files in InstallingDir to dir, and removes InstallingDir. The removal needs
// no sync: if the empty directory returns after a power failure, FinishReplace removes it again.
func installNew(fsys vfs.FS, dir string) error {
	installing := filepath.Join(dir, InstallingDir)
	names, err := fsys.ReadDir(installing)
	if err != nil {
		return err
	}
	if err := moveFiles(fsys, installing, dir, names); err != nil {
		return err
	}
	return fsys.Remove(installing)
}

// moveFiles durably moves files and directories to another directory, which it creates if needed.
func moveFiles(fsys vfs.FS, from, to string, names []string) error {
	if err := fsys.MkdirAll(to); err != nil {
		return err
	}
	for _, name := range names {
		err := fsys.Rename(filepath.Join(from, name), filepath.Join(to, name))
		if errors.Is(err, syscall.EBUSY) {
			err = fmt.Errorf("%w; only the data directory itself can be a mount point, not a directory inside it", err)
		}
		if err != nil {
			return err
		}
	}
	// Sync the target directory before the source directory. In the opposite order, a power failure
	// could leave a moved file in neither directory.
	if err := fsys.SyncDir(to); err != nil {
		return err
	}
	return fsys.SyncDir(from)
}

// moveAside moves the replaced data of the data directory DIR to the first unused name DIR.aside-N.
func moveAside(fsys vfs.FS, dir string) (aside string, err error) {
	old := filepath.Join(dir, replacedDir)
	names, err := fsys.ReadDir(old)
	if err != nil || len(names) == 0 {
		return "", errors.Join(err, fsys.Remove(old))
	}
	// Fall back to DIR/aside-N if the data cannot leave DIR, for example because DIR is a mount
	// point.
	for _, prefix := range asidePrefixes(dir) {
		aside, err = unusedPath(fsys, prefix)
		if err == nil {
			err = fsys.Rename(old, aside)
		}
		if err == nil {
			return aside, errors.Join(fsys.SyncDir(filepath.Dir(aside)), fsys.SyncDir(dir))
		}
	}
	return "", fmt.Errorf("rename the old data: %w", err)
}

// unusedPath returns the first of the paths prefix+"1", prefix+"2", and so on, that does not exist.
func unusedPath(fsys vfs.FS, prefix string) (string, error) {
	for i := 1; ; i++ {
		path := fmt.Sprintf("%s%d", prefix, i)
		_, err := fsys.ReadDir(path)
		if errors.Is(err, fs.ErrNotExist) {
			return path, nil
		}
		if err != nil {
			return "", err
		}
	}
}

// asidePrefixes returns where the old data of dir can be moved, best choice first: "DIR.aside-" and
// "DIR/aside-". Appending a number gives a complete path, such as "DIR.aside-1".
func asidePrefixes(dir string) []string {
	inside := filepath.Join(dir, "aside-")
	if strings.HasSuffix(filepath.Clean(dir), ".") { // "." and ".." have no name
		return []string{inside}
	}
	return []string{filepath.Clean(dir) + ".aside-", inside}
}

// SetAside moves the data in dir to a new directory, and returns its path. The member can then
// start without data. The files are not changed.
func SetAside(fsys vfs.FS, dir string) (string, error) {
	unlock, err := fsys.Lock(filepath.Join(dir, "LOCK"))
	if err != nil {
		return "", err
	}
	err = fsys.MkdirAll(filepath.Join(dir, CompleteDir)) // a replacement with empty new data
	if err != nil {
		return "", errors.Join(err, unlock.Close())
	}
	aside, err := FinishReplace(fsys, dir)
	return aside, errors.Join(err, unlock.Close())
}

// CheckInterrupted returns an error if an older Concord release was interrupted while it replaced
// the data directory.
func CheckInterrupted(fsys vfs.FS, dir string) error {
	names, err := fsys.ReadDir(dir)
	unreadable := err != nil && !errors.Is(err, fs.ErrNotExist)
	if len(names) > 0 || unreadable {
		return nil // the caller reports an error when it opens the directory
	}
	dir = filepath.Clean(dir)
	// Look for a replacement data directory that was never renamed to dir. Older releases built the
	// replacement under one of these names.
	for _, created := range []string{dir + ".tmp", dir + ".aside-1", dir + ".aside-2"} {
		names, _ := fsys.ReadDir(created)
		isNewData := created == dir+".tmp" || slices.Contains(names, "BUILDING")
		if isNewData && slices.Contains(names, memberfile.Name) {
			return kv.Errorf(kv.FailedPrecondition, "%s has no data, because a command was interrupted before it renamed %s; "+
				"rename %[2]s to %[1]s, or delete it to start without data", dir, created)
		}
	}
	return nil
}
