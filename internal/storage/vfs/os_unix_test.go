//go:build unix

package vfs

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

// TestMkdirAllOfMissingTarget checks that a symbolic link to a file system that is not mounted
// causes an error, and not an empty directory.
func TestMkdirAllOfMissingTarget(t *testing.T) {
	dir := t.TempDir()
	link, target := filepath.Join(dir, "link"), filepath.Join(dir, "disk", "data")
	if err := os.Symlink(target, link); err != nil {
		t.Fatal(err)
	}
	if err := OS().MkdirAll(link); !errors.Is(err, fs.ErrNotExist) || !strings.Contains(err.Error(), target) {
		t.Errorf("MkdirAll = %v, want an error with the target", err)
	}
}

func TestMkdirAllSyncsTheNameOfAnExistingDirectory(t *testing.T) {
	parent := t.TempDir()
	dir, link := filepath.Join(parent, "data"), filepath.Join(t.TempDir(), "link")
	must(t, errors.Join(os.Mkdir(dir, 0o700), os.Symlink(dir, link)))
	want, err := os.Stat(parent)
	must(t, err)
	for _, path := range []string{dir, link} {
		synced := false
		must(t, mkdirAll(path, func(name string) error {
			got, _ := os.Stat(name)
			synced = synced || os.SameFile(got, want)
			return fs.ErrPermission
		}))
		if !synced {
			t.Errorf("MkdirAll(%q) has not synced %s", path, parent)
		}
	}
}

// TestFileModes creates files and directories with the least and the most restrictive
// umask.
func TestFileModes(t *testing.T) {
	for _, mask := range []int{0, 0o777} {
		root := filepath.Join(t.TempDir(), fmt.Sprint(mask))
		old := syscall.Umask(mask)
		dir := filepath.Join(root, "a", "b")
		err := OS().MkdirAll(dir)
		var f File
		if err == nil {
			f, err = OS().OpenFile(filepath.Join(dir, "f"), os.O_RDWR|os.O_CREATE)
		}
		syscall.Umask(old)
		must(t, err)
		must(t, f.Close())
		for name, want := range map[string]fs.FileMode{root: 0o700, dir: 0o700, filepath.Join(dir, "f"): 0o600} {
			info, err := os.Stat(name)
			must(t, err)
			if info.Mode().Perm() != want {
				t.Errorf("umask %o: %s has mode %v, want %v", mask, name, info.Mode(), want)
			}
		}
	}
}
