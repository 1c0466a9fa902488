package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/internal/storage/vfs"
)

// Discard moves the data in dir to a new directory, whose path it returns. Afterwards, the data in
// dir consists only of a member.json with the content next.
//
// Discard uses [Replace], so after a crash and [FinishReplace], dir contains either the old data or
// next. If Discard first moved the data and then wrote the file, a crash between these two steps
// would leave a directory that looks new, and the member could form a second cluster.
func Discard(fsys vfs.FS, dir string, next memberfile.File) (aside string, err error) {
	lock, err := fsys.Lock(filepath.Join(dir, "LOCK"))
	if err != nil {
		return "", err
	}
	defer func() { err = errors.Join(err, lock.Close()) }()
	_ = fsys.Remove(filepath.Join(dir, memberfile.ReserveName)) // makes room on a full disk
	build := filepath.Join(dir, BuildingDir)
	if err := RemoveAll(fsys, build); err != nil {
		return "", err
	}
	if err := fsys.MkdirAll(build); err != nil {
		return "", err
	}
	if err := memberfile.Save(fsys, build, next); err != nil {
		return "", err
	}
	return Replace(fsys, dir)
}

// markPrefix starts the name of the file with which [MarkAutomatic] marks a discarded data
// directory. The rest of the name consists of the cluster ID and the member's new ID.
const markPrefix = "superseded-"

func markOf(cluster, successor uint64) string {
	return fmt.Sprintf("%s%016x-%016x", markPrefix, cluster, successor)
}

// MarkAutomatic marks an old data directory as discarded automatically, rather than by an operator.
// A member may delete old data only if it has this mark. The parameter successor is the member's
// new ID. damage says what was wrong with the data, and can be empty.
func MarkAutomatic(fsys vfs.FS, aside string, cluster, successor uint64, damage string) error {
	f, err := fsys.OpenFile(filepath.Join(aside, markOf(cluster, successor)), os.O_RDWR|os.O_CREATE)
	if err != nil {
		return err
	}
	if _, err := f.WriteAt([]byte(damage), 0); err == nil {
		_ = f.Sync() // the mark is valid without its text
	}
	return errors.Join(f.Close(), fsys.SyncDir(aside))
}

// OlderCopies returns the directories with discarded data of dir that may be deleted. These are the
// directories that [MarkAutomatic] has marked for this cluster, except the one that was discarded
// when the member got its current ID.
//
// If no marker contains the current ID of the member, the current data has another origin, such as
// a recovery of the cluster. The discarded data may then still be needed, and the result is empty.
func OlderCopies(fsys vfs.FS, dir string, cluster, member uint64) (older []string) {
	own := markOf(cluster, member)
	inCluster := fmt.Sprintf("%s%016x-", markPrefix, cluster)
	hasOwn := false
	for _, aside := range copiesOf(fsys, dir) {
		names, _ := fsys.ReadDir(aside)
		switch {
		case slices.Contains(names, own):
			hasOwn = true
		case slices.Contains(names, "LOCK"): // an operator has started or recovered a member there
		case slices.ContainsFunc(names, func(name string) bool { return strings.HasPrefix(name, inCluster) }):
			older = append(older, aside)
		}
	}
	if !hasOwn {
		return nil
	}
	return older
}

// LatestCopy returns the directory with the data that the member discarded automatically when it
// got its current ID, or "". It also returns the damage from [MarkAutomatic], if that is readable.
func LatestCopy(fsys vfs.FS, dir string, member uint64) (path, damage string) {
	// The cluster ID in the mark is 0 if the member had lost its identity.
	isOwnMark := func(name string) bool {
		return strings.HasPrefix(name, markPrefix) && strings.HasSuffix(name, fmt.Sprintf("-%016x", member))
	}
	for _, aside := range copiesOf(fsys, dir) {
		names, _ := fsys.ReadDir(aside)
		if i := slices.IndexFunc(names, isOwnMark); i >= 0 {
			text, _ := vfs.ReadFile(fsys, filepath.Join(aside, names[i]))
			return aside, string(text)
		}
	}
	return "", ""
}

// copiesOf returns the directories with old data of the data directory, such as DIR.aside-1; see
// moveAside. It ignores read errors.
func copiesOf(fsys vfs.FS, dir string) (paths []string) {
	for _, prefix := range asidePrefixes(dir) {
		parent, base := filepath.Split(prefix)
		names, _ := fsys.ReadDir(filepath.Clean(parent))
		for _, name := range names {
			number, hasPrefix := strings.CutPrefix(name, base)
			if _, err := strconv.ParseUint(number, 10, 32); hasPrefix && err == nil {
				paths = append(paths, filepath.Join(parent, name))
			}
		}
	}
	return paths
}

// RemoveCopy deletes a discarded data directory that [OlderCopies] has found. Unrelated files in
// the directory are kept.
func RemoveCopy(fsys vfs.FS, aside string) error {
	names, err := fsys.ReadDir(aside)
	if err != nil {
		return err
	}
	var data, marks []string
	for _, name := range names {
		switch {
		case isData(name):
			data = append(data, name)
		case strings.HasPrefix(name, markPrefix):
			marks = append(marks, name)
		}
	}
	// Delete the marker files last, so that OlderCopies finds the directory again after a crash.
	for _, name := range slices.Concat(data, marks) {
		if err := RemoveAll(fsys, filepath.Join(aside, name)); err != nil {
			return err
		}
	}
	hasForeignFiles := len(data)+len(marks) < len(names)
	if hasForeignFiles {
		return nil
	}
	return fsys.Remove(aside)
}

// RemoveAll removes a directory tree if it exists.
func RemoveAll(fsys vfs.FS, path string) error {
	err := fsys.Remove(path)
	if err == nil || errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	names, listErr := fsys.ReadDir(path)
	if listErr != nil {
		return err
	}
	for _, name := range names {
		if err := RemoveAll(fsys, filepath.Join(path, name)); err != nil {
			return err
		}
	}
	return fsys.Remove(path)
}
