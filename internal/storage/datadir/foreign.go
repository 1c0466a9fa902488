package datadir

import (
	"path/filepath"
	"slices"

	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/kv"
)

// CheckForeign keeps a new member from overwriting another program's files. It returns an error if
// such a file in dir has a name that the member needs, such as "history".
//
// Call it before the lock file is created.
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

// provesUse reports whether a file with this name identifies its directory as a Concord data
// directory.
func provesUse(name string) bool {
	switch name {
	// A "wal" or "snap" entry identifies a data directory even if member.json is missing. The
	// member reports the missing file at startup.
	case "LOCK", memberfile.Name, memberfile.Name + ".tmp", "wal", "snap", BuildingDir, CompleteDir, InstallingDir:
		return true
	}
	return false
}
