package destination

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"

	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/internal/sys/atomicfile"
)

// directory is a [Store] that keeps each object in a file that only the owner can read. If the root
// directory has the mode groupDir, its group can also read the files, so that members with
// different user IDs can share the directory.
type directory struct {
	root       string
	checkSpace func(dir string) error
}

func (d *directory) String() string { return d.root }

func (d *directory) path(name string) string { return filepath.Join(d.root, filepath.FromSlash(name)) }

func (d *directory) Put(ctx context.Context, name string, write func(io.Writer) error) error {
	file := d.path(name)
	access, err := d.makeDirs(name)
	if err != nil {
		return err
	}
	err = atomicfile.Write(file, atomicfile.Options{Suffix: PartialSuffix, Access: access}, func(f *os.File) error {
		return write(&fileWriter{ctx: ctx, dir: d, file: f})
	})
	if err != nil {
		return err
	}
	stored, err := vfs.OS().OpenFile(file, os.O_RDONLY)
	if err != nil {
		return err
	}
	vfs.DropCache(stored) // a verification must read the disk, which can have lost the write
	return stored.Close()
}

// groupDir is the mode of a directory that a group shares. New files in it belong to this group.
const groupDir = fs.ModeSetgid | 0o770

// makeDirs creates the parent directories of the named backup file. It returns the permissions that
// this file must have.
func (d *directory) makeDirs(name string) (access atomicfile.Access, err error) {
	isShared := func(dir string) bool {
		info, err := os.Stat(dir)
		return err == nil && info.Mode()&groupDir == groupDir
	}
	if !isShared(d.root) {
		return access, vfs.OS().MkdirAll(filepath.Dir(d.path(name)))
	}
	dir := d.root
	for part := range strings.SplitSeq(path.Dir(name), "/") { // from the top, because each directory passes its group on
		dir = filepath.Join(dir, part)
		if isShared(dir) {
			continue
		}
		if err := vfs.OS().MkdirAll(dir); err != nil {
			return access, err
		}
		if err := os.Chmod(dir, groupDir); err != nil {
			// The directory cannot be shared with its Unix group, so continue without sharing it.
			// Each member regularly tests its access to the backups, and will report any resulting
			// problem.
			return access, vfs.OS().MkdirAll(filepath.Dir(d.path(name)))
		}
	}
	return atomicfile.Access{Mode: new(fs.FileMode(0o640))}, nil
}

// syncBytes is the number of bytes after which the writer syncs the file and checks the free space.
// It syncs in small steps because one large sync at the end would delay the syncs of a Raft log on
// the same disk.
const syncBytes = 4 << 20

type fileWriter struct {
	ctx      context.Context
	dir      *directory
	file     *os.File
	unsynced int
}

func (w *fileWriter) Write(b []byte) (int, error) {
	if err := w.ctx.Err(); err != nil {
		return 0, err
	}
	if w.unsynced == 0 && w.dir.checkSpace != nil {
		if err := w.dir.checkSpace(w.dir.root); err != nil {
			return 0, err
		}
	}
	n, err := w.file.Write(b)
	w.unsynced += n
	if err == nil && w.unsynced >= syncBytes {
		w.unsynced = 0
		err = w.file.Sync()
	}
	return n, err
}

func (d *directory) Get(_ context.Context, name string) (io.ReadCloser, error) {
	return os.Open(d.path(name))
}

// maxDepth is the number of directory levels between the destination directory and a backup file.
// List searches no deeper, so that it stays fast even with a wrong destination, such as /.
const maxDepth = 2

// readDir returns the entries of dir, except the files whose names do not sort after the last
// argument. It reads in batches, because years of uploads would not fit in the memory of a member.
func (d *directory) readDir(ctx context.Context, dir, after string) (entries []fs.DirEntry, err error) {
	const batchSize = 1000
	f, err := os.Open(d.path(dir))
	if err != nil {
		return nil, err
	}
	defer f.Close()
	for ctx.Err() == nil {
		batch, err := f.ReadDir(batchSize)
		if err == io.EOF {
			return entries, nil
		}
		if err != nil {
			return nil, err
		}
		noteProgress(ctx, 0)
		for _, e := range batch {
			if !e.Type().IsRegular() || dir+e.Name() > after {
				entries = append(entries, e)
			}
		}
	}
	return nil, ctx.Err()
}

func (d *directory) List(ctx context.Context, dir, after string) (objects []Object, err error) {
	entries, err := d.readDir(ctx, dir, after)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	for _, e := range entries {
		name := path.Join(dir, e.Name())
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		noteProgress(ctx, 0)
		if name == "lost+found" {
			continue
		}
		info, err := os.Stat(d.path(name))
		switch {
		case errors.Is(err, fs.ErrNotExist): // deleted meanwhile
		case err != nil:
			return nil, err
		case info.Mode().IsRegular():
			objects = append(objects, Object{Name: name, Size: info.Size()})
		case info.IsDir() && strings.Count(name, "/") < maxDepth && !strings.HasPrefix(e.Name(), "."):
			below, err := d.List(ctx, name+"/", after)
			if err != nil {
				return nil, err
			}
			objects = append(objects, below...)
		}
	}
	return objects, nil
}

func (d *directory) Delete(_ context.Context, name string) error {
	if err := os.Remove(d.path(name)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// IsPrivate reports whether dir is inside a private temporary directory that systemd has mounted
// for this service (PrivateTmp).
func IsPrivate(dir string) bool {
	mounts, _ := os.ReadFile("/proc/self/mountinfo") // only Linux has it
	if resolved, err := filepath.EvalSymlinks(dir); err == nil {
		dir = resolved
	}
	return isPrivate(dir, string(mounts))
}

// isPrivate implements [IsPrivate]. mounts is the content of /proc/self/mountinfo; see
// proc_pid_mountinfo(5). The mount with the longest mount point that contains dir decides the
// result.
func isPrivate(dir, mounts string) (private bool) {
	longest := 0
	for line := range strings.Lines(mounts) {
		fields := strings.Fields(line)
		if len(fields) <= 4 {
			continue
		}
		root, mountPoint := fields[3], fields[4]
		if len(mountPoint) >= longest && strings.HasPrefix(dir+"/", mountPoint+"/") {
			private = strings.Contains(root, "/systemd-private-")
			longest = len(mountPoint)
		}
	}
	return private
}
