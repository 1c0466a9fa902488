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

// Discard moves the data in dir to a new directory, whose path it returns, and leaves only the identity next. After a
// crash or an error, [FinishReplace] results in the old data or in next, so dir never looks new.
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

// An empty file with this prefix marks the copy from an automatic discard. The rest of its name is the cluster ID and the
// ID of the member that has replaced the data.
const markPrefix = "superseded-"

func markOf(cluster, successor uint64) string {
	return fmt.Sprintf("%s%016x-%016x", markPrefix, cluster, successor)
}

// MarkAutomatic permits the deletion of the copy aside after a later automatic discard. A copy without the mark stays.
func MarkAutomatic(fsys vfs.FS, aside string, cluster, successor uint64) error {
	f, err := fsys.OpenFile(filepath.Join(aside, markOf(cluster, successor)), os.O_RDWR|os.O_CREATE)
	if err != nil {
		return err
	}
	return errors.Join(f.Close(), fsys.SyncDir(aside))
}

// OlderCopies returns the copies of dir from automatic discards in this cluster, except the one that this member has
// replaced. It returns none if the member has another origin, such as a recovery, after which the copies may be needed.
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

// copiesOf returns all paths that moveAside may have created for dir. It skips a directory that it cannot read.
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

// RemoveCopy deletes a result of [OlderCopies], except for files that somebody has added. It deletes the mark last, so that
// the next start continues after a crash.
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
	for _, name := range slices.Concat(data, marks) {
		if err := RemoveAll(fsys, filepath.Join(aside, name)); err != nil {
			return err
		}
	}
	if len(data)+len(marks) < len(names) {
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
