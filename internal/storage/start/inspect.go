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

// Inspect collects the [Facts] about a data directory. It changes no file, and does not read the
// content of the log or the snapshots.
//
// A missing or damaged member.json is returned in identityErr, and the Facts are still valid. Any
// other problem is returned in err, and the member must not start.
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
		// member.json is missing or damaged, so try its previous version, which some file systems
		// keep. This may recover the cluster ID. Without that ID, the member cannot automatically
		// fetch a fresh copy of the data.
		f.File, _ = memberfile.LoadPrevious(fsys, dir)
		f.Used, err = wasUsed(fsys, dir, f.File)
		if err != nil {
			return f, nil, fmt.Errorf("read the data directory: %w", err)
		}
	}
	f.HasLog, err = wal.Exists(fsys, filepath.Join(dir, "wal"))
	if err != nil {
		return f, nil, err
	}
	// branches.json records whether a disaster recovery has split the cluster. If the file is
	// unreadable, assume such a split. The member reports the read error later, when it opens its
	// state.
	branches, branchesErr := memberfile.LoadBranches(fsys, dir)
	f.Conflict = branchesErr != nil || len(branches.Others) > 0
	f.Discardable = branches.Discardable
	return f, identityErr, nil
}

// wasUsed reports whether the data directory has ever belonged to a cluster.
func wasUsed(fsys vfs.FS, dir string, previous memberfile.File) (bool, error) {
	// Look in the previous member.json for evidence that the directory has belonged to a cluster.
	// It is not enough that the file exists, because a crash during the first start can leave it
	// behind.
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
	journal, _ := fsys.ReadDir(filepath.Join(dir, "history")) // a member can run without a journal
	return slices.ContainsFunc(journal, func(name string) bool { return strings.HasSuffix(name, ".seg") }), nil
}
