package datadir

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/internal/storage/vfs"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func writeFiles(t *testing.T, dir string, names ...string) {
	t.Helper()
	for _, name := range names {
		path := filepath.Join(dir, name)
		must(t, os.MkdirAll(filepath.Dir(path), 0o700))
		must(t, os.WriteFile(path, []byte(name), 0o600))
	}
}

func checkFiles(t *testing.T, dir string, names ...string) {
	t.Helper()
	for _, name := range names {
		if got, err := os.ReadFile(filepath.Join(dir, name)); string(got) != name {
			t.Fatalf("%s in %s: %q, %v", name, dir, got, err)
		}
	}
}

// failingFS fails the change with the number at. After a crash, all later changes fail too.
type failingFS struct {
	vfs.FS
	changes, at int
	crash       bool
	mount       string // a directory that files cannot leave
}

func (f *failingFS) change(do func() error) error {
	f.changes++
	if f.changes == f.at || f.crash && f.changes > f.at {
		return syscall.ENOSPC
	}
	return do()
}

func (f *failingFS) MkdirAll(dir string) error {
	return f.change(func() error { return os.MkdirAll(dir, 0o700) })
}

func (f *failingFS) Remove(name string) error {
	return f.change(func() error { return f.FS.Remove(name) })
}

func (f *failingFS) SyncDir(string) error { return f.change(func() error { return nil }) }

func (f *failingFS) Rename(from, to string) error {
	if f.mount != "" && !strings.HasPrefix(to, f.mount+"/") {
		return syscall.EXDEV
	}
	return f.change(func() error { return f.FS.Rename(from, to) })
}

func (f *failingFS) OpenFile(name string, flag int) (file vfs.File, err error) {
	err = f.change(func() error {
		file, err = f.FS.OpenFile(name, flag)
		return err
	})
	return file, err
}

func TestInterruptedDiscard(t *testing.T) {
	for _, crash := range []bool{false, true} {
		for _, mounted := range []bool{false, true} {
			t.Run(fmt.Sprintf("crash %v, mount point %v", crash, mounted), func(t *testing.T) {
				at := 1
				for interruptDiscard(t, &failingFS{FS: vfs.OS(), at: at, crash: crash}, mounted) {
					at++
				}
				if at < 15 {
					t.Errorf("the discard has only %d steps", at)
				}
			})
		}
	}
}

func interruptDiscard(t *testing.T, fsys *failingFS, mounted bool) (interrupted bool) {
	own, foreign := []string{"wal/1.wal", "snap/1.snap", "history/1.seg", "branches.json"}, []string{"app.db", "uploads/a.jpg"}
	dir := filepath.Join(t.TempDir(), "d")
	if mounted {
		fsys.mount = dir
	}
	writeFiles(t, dir, slices.Concat(own, foreign)...)
	must(t, memberfile.Save(vfs.OS(), dir, memberfile.File{ID: 1, ClusterID: 7}))
	next := memberfile.File{ID: 2, JoinOnly: true}
	_, discardErr := Discard(fsys, dir, next)

	_, err := FinishReplace(vfs.OS(), dir)
	must(t, err)
	id, err := memberfile.Load(vfs.OS(), dir)
	must(t, err)
	if id.ID == 1 && discardErr != nil {
		checkFiles(t, dir, own...)
		_, err = Discard(vfs.OS(), dir, next)
		must(t, err)
		id, err = memberfile.Load(vfs.OS(), dir)
	}
	data, _ := DataNames(vfs.OS(), dir)
	copies := copiesOf(vfs.OS(), dir)
	if err != nil || id.ID != 2 || !id.JoinOnly || slices.Contains(data, "wal") || len(copies) != 1 {
		t.Fatalf("step %d: identity %+v (%v), data %q, copies %q", fsys.at, id, err, data, copies)
	}
	checkFiles(t, copies[0], own...)
	checkFiles(t, dir, foreign...)
	return fsys.changes >= fsys.at
}

func TestFinishRecoveryKeepsForeignFiles(t *testing.T) {
	dir := t.TempDir()
	foreign := []string{"recover/last-night.backup", "recover/upload.tmp"}
	writeFiles(t, dir, foreign...)
	must(t, FinishRecovery(vfs.OS(), dir))
	checkFiles(t, dir, foreign...)
}

func TestOlderCopies(t *testing.T) {
	const cluster, member = 7, 3
	fsys, dir := vfs.OS(), filepath.Join(t.TempDir(), "d")
	copyWith := func(path string, cluster, successor uint64, names ...string) string {
		writeFiles(t, path, append(names, "wal/1.wal")...)
		if successor != 0 {
			must(t, MarkAutomatic(fsys, path, cluster, successor))
		}
		return path
	}
	older := []string{copyWith(dir+".aside-2", cluster, 1), copyWith(dir+"/aside-1", cluster, 2, "notes.txt")}
	staying := []string{
		copyWith(dir+".aside-1", cluster, member),
		copyWith(dir+".aside-3", cluster, 0),
		copyWith(dir+".aside-4", cluster+1, 1),
		copyWith(dir+".aside-5", cluster, 1, "LOCK"),
		copyWith(dir+".aside-6.saved", cluster, 1),
		copyWith(dir+"2.aside-1", cluster, 1),
	}
	if got := OlderCopies(fsys, dir, cluster, member+1); len(got) > 0 {
		t.Errorf("a member of another origin would delete %q", got)
	}
	if got := OlderCopies(fsys, dir, cluster, member); !slices.Equal(got, older) {
		t.Fatalf("older copies %q, want %q", got, older)
	}
	for _, path := range older {
		must(t, RemoveCopy(fsys, path))
		if _, err := os.Stat(filepath.Join(path, "wal")); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("the data in %s remains: %v", path, err)
		}
	}
	if _, err := os.Stat(older[0]); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("%s remains: %v", older[0], err)
	}
	checkFiles(t, older[1], "notes.txt")
	for _, path := range staying {
		checkFiles(t, path, "wal/1.wal")
	}
}
