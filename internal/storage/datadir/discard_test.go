package datadir

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/test/harness/crashpoint"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func writeFiles(t *testing.T, fsys vfs.FS, dir string, names ...string) {
	t.Helper()
	for _, name := range names {
		path := filepath.Join(dir, name)
		must(t, fsys.MkdirAll(filepath.Dir(path)))
		must(t, vfs.ReplaceFile(fsys, path, []byte(name)))
	}
}

func checkFiles(t *testing.T, fsys vfs.FS, dir string, names ...string) {
	t.Helper()
	for _, name := range names {
		if got, err := vfs.ReadFile(fsys, filepath.Join(dir, name)); string(got) != name {
			t.Fatalf("%s in %s: %q, %v", name, dir, got, err)
		}
	}
}

func TestInterruptedDiscard(t *testing.T) {
	for name, mountPoint := range map[string]string{"directory": "", "mount point": "/d"} {
		t.Run(name, func(t *testing.T) {
			crashpoint.Each(t, 30, func(t *testing.T, disk *crashpoint.Disk) {
				disk.MountPoint = mountPoint
				interruptDiscard(t, disk, "/d")
			})
		})
	}
}

func interruptDiscard(t *testing.T, disk *crashpoint.Disk, dir string) {
	own, foreign := []string{"wal/1.wal", "snap/1.snap", "history/1.seg", "branches.json"}, []string{"app.db", "uploads/a.jpg"}
	writeFiles(t, disk, dir, slices.Concat(own, foreign)...)
	must(t, memberfile.Save(disk, dir, memberfile.File{ID: 1, ClusterID: 7}))
	next := memberfile.File{ID: 2, JoinOnly: true}
	var discardErr error
	disk.Interrupt(func() { _, discardErr = Discard(disk, dir, next) })

	_, err := FinishReplace(disk, dir)
	must(t, err)
	id, err := memberfile.Load(disk, dir)
	must(t, err)
	if id.ID == 1 && discardErr != nil {
		checkFiles(t, disk, dir, own...)
		_, err = Discard(disk, dir, next)
		must(t, err)
		id, err = memberfile.Load(disk, dir)
	}
	data, _ := DataNames(disk, dir)
	copies := copiesOf(disk, dir)
	if err != nil || id.ID != 2 || !id.JoinOnly || slices.Contains(data, "wal") || len(copies) != 1 {
		t.Fatalf("identity %+v (%v), data %q, copies %q", id, err, data, copies)
	}
	checkFiles(t, disk, copies[0], own...)
	checkFiles(t, disk, dir, foreign...)
}

// The next start must be able to continue the deletion.
func TestInterruptedRemoveCopy(t *testing.T) {
	const cluster, member, dir, older, newest = 7, 3, "/d", "/d.aside-1", "/d.aside-2"
	crashpoint.Each(t, 8, func(t *testing.T, disk *crashpoint.Disk) {
		for aside, successor := range map[string]uint64{older: member - 1, newest: member} {
			writeFiles(t, disk, aside, "wal/1.wal", "snap/1.snap", memberfile.Name)
			must(t, MarkAutomatic(disk, aside, cluster, successor, ""))
		}
		disk.Interrupt(func() { _ = RemoveCopy(disk, older) })
		for _, aside := range OlderCopies(disk, dir, cluster, member) {
			must(t, RemoveCopy(disk, aside))
		}
		if left, _ := disk.ReadDir(older); len(left) > 0 {
			t.Errorf("%q remain", left)
		}
		checkFiles(t, disk, newest, "wal/1.wal", "snap/1.snap", memberfile.Name)
	})
}

func TestFinishRecoveryKeepsForeignFiles(t *testing.T) {
	dir := t.TempDir()
	foreign := []string{"recover/last-night.backup", "recover/upload.tmp"}
	writeFiles(t, vfs.OS(), dir, foreign...)
	must(t, FinishRecovery(vfs.OS(), dir))
	checkFiles(t, vfs.OS(), dir, foreign...)
}

func TestOlderCopies(t *testing.T) {
	const cluster, member = 7, 3
	fsys, dir := vfs.OS(), filepath.Join(t.TempDir(), "d")
	copyWith := func(path string, cluster, successor uint64, names ...string) string {
		writeFiles(t, fsys, path, append(names, "wal/1.wal")...)
		if successor != 0 {
			must(t, MarkAutomatic(fsys, path, cluster, successor, ""))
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
	checkFiles(t, fsys, older[1], "notes.txt")
	for _, path := range staying {
		checkFiles(t, fsys, path, "wal/1.wal")
	}
}
