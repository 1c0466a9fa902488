package datadir

import (
	"path/filepath"
	"slices"

	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/kv"
)

// CheckForeign returns an error if Concord has never used dir, but dir contains a name that a member uses, such as "history". The member
// would overwrite, move or delete these files of another program. Call CheckForeign before the lock file is created.
func CheckForeign(fsys vfs.FS, dir string) error {
	names, _ := fsys.ReadDir(dir) // the caller reports an error when it opens the directory
	if slices.ContainsFunc(names, provesUse) {
		return nil
	}
	for _, name := range names {
		isReserved := isData(name) || name == replacedDir || name == DiagnosisDir
		if !isReserved {
			continue
		}
		path := filepath.Join(dir, name)
		content, err := fsys.ReadDir(path)
		isEmptyDir := err == nil && !slices.ContainsFunc(content, func(name string) bool { return name != "lost+found" })
		if !isEmptyDir {
			return kv.Errorf(kv.FailedPrecondition, "%s exists, but a new member needs this name for its own files: "+
				"give the member a directory of its own", path)
		}
	}
	return nil
}

// provesUse reports whether a directory that contains an entry with this name is a Concord data directory. "wal" or "snap" is enough,
// even if the identity file member.json is missing. The member reports that loss at startup.
func provesUse(name string) bool {
	switch name {
	case "LOCK", memberfile.Name, memberfile.Name + ".tmp", "wal", "snap", BuildingDir, CompleteDir, InstallingDir:
		return true
	}
	return false
}
