package start

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"

	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/internal/storage/wal"
)

// Inspect returns the facts that need no reading of the log and the snapshots. It changes nothing. identityErr
// describes a missing or damaged member.json. All other errors, such as that of a newer format, are in err.
func Inspect(fsys vfs.FS, dir string) (f Facts, identityErr, err error) {
	f.File, identityErr = memberfile.Load(fsys, dir)
	_, damaged := errors.AsType[*memberfile.CorruptError](identityErr)
	switch {
	case damaged:
		f.Identity = Unreadable
	case errors.Is(identityErr, fs.ErrNotExist):
		f.Identity = Missing
	case identityErr != nil:
		return f, nil, identityErr
	}
	if f.Identity != Valid {
		f.File, _ = memberfile.LoadPrevious(fsys, dir) // not every file system keeps it
		f.Used, err = wasUsed(fsys, dir, f.File)
		if err != nil {
			return f, nil, fmt.Errorf("read the data directory: %w", err)
		}
	}
	f.HasLog, err = wal.Exists(fsys, filepath.Join(dir, "wal"))
	if err != nil {
		return f, nil, err
	}
	branches, branchesErr := memberfile.LoadBranches(fsys, dir) // the member reports the error when it opens its state
	f.Conflict = branchesErr != nil || len(branches.Others) > 0
	f.Discardable = branches.Discardable
	return f, identityErr, nil
}

// wasUsed reports whether dir has a file that only a member of a cluster writes. previous is the previous version of
// member.json. A crash during the first start can leave that file too, but without a cluster.
func wasUsed(fsys vfs.FS, dir string, previous memberfile.File) (bool, error) {
	if previous.ClusterID != 0 || hasDiscarded(previous) {
		return true, nil
	}
	names, err := fsys.ReadDir(dir)
	if err != nil {
		return false, err
	}
	for _, name := range []string{"wal", "snap", memberfile.BranchesName} {
		if slices.Contains(names, name) {
			return true, nil
		}
	}
	journal, _ := fsys.ReadDir(filepath.Join(dir, "history")) // it is optional
	return slices.ContainsFunc(journal, func(name string) bool { return strings.HasSuffix(name, ".seg") }), nil
}
