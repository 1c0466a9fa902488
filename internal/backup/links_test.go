//go:build linux

package backup

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/concord-kv/concord/internal/storage/datadir"
	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/test/harness/need"
)

// If another user can create links in the backup directory, Save neither writes to other files nor
// exposes the backup.
func TestSaveIgnoresLinks(t *testing.T) {
	good := emptyBackup(t)
	for name, c := range map[string]struct {
		link, to string // relative to the backup directory
		want     error
	}{
		"temporary name links to a file":      {link: "b.tmp", to: "../victim"},
		"temporary name links to nothing":     {link: "b.tmp", to: "../nothing"},
		"temporary name links to a directory": {link: "b.tmp", to: ".."},
		"name links to a file":                {link: "b", to: "../victim", want: fs.ErrExist},
		"name links to nothing":               {link: "b", to: "../nothing", want: fs.ErrExist},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			victim, path := filepath.Join(dir, "victim"), filepath.Join(dir, "shared", "b")
			if err := errors.Join(os.Mkdir(filepath.Dir(path), 0o700), os.WriteFile(victim, []byte("mine"), 0o644), os.Symlink(c.to, filepath.Join(dir, "shared", c.link))); err != nil {
				t.Fatal(err)
			}
			_, err := Save(path, func(w io.Writer) error { _, err := w.Write(good); return err }, Verify)
			if !errors.Is(err, c.want) {
				t.Errorf("Save = %v, want %v", err, c.want)
			}
			info, statErr := os.Stat(victim)
			if data, err := os.ReadFile(victim); err != nil || statErr != nil || string(data) != "mine" || info.Mode().Perm() != 0o644 {
				t.Errorf("the other file was changed: %.20q, %v, %v", data, info, err)
			}
			if _, err := os.Lstat(filepath.Join(dir, "nothing")); !errors.Is(err, fs.ErrNotExist) {
				t.Error("the target of the link was created")
			}
			if c.want != nil {
				return
			}
			info, err = os.Lstat(path)
			if data, _ := os.ReadFile(path); err != nil || info.Mode() != 0o600 || !bytes.Equal(data, good) {
				t.Errorf("got backup %v, %v", info, err)
			}
		})
	}
}

// Only the owner can access a backup and a restored directory, whatever the umask is.
func TestFileModes(t *testing.T) {
	good := emptyBackup(t)
	for _, mask := range []int{0, 0o022, 0o077} {
		dir := t.TempDir()
		before := unix.Umask(mask)
		path := filepath.Join(dir, "b")
		_, err := Save(path, func(w io.Writer) error { _, err := w.Write(good); return err }, Verify)
		restoredAt, _ := restoreNew(t, good)
		unix.Umask(before)
		if err != nil {
			t.Fatal(err)
		}
		for _, root := range []string{path, restoredAt} {
			err := filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
				if err != nil {
					return err
				}
				want := fs.FileMode(0o600)
				if d.IsDir() {
					want = 0o700
				}
				if info, err := d.Info(); err != nil || info.Mode().Perm() != want {
					t.Errorf("umask %o: %s has mode %v, %v", mask, path, info.Mode(), err)
				}
				return nil
			})
			if err != nil {
				t.Error(err)
			}
		}
	}
}

// TestLinkedAndMountedDirs restores, recovers and sets aside data in directories that cannot be
// replaced: a symbolic link to another disk, and a mount point.
func TestLinkedAndMountedDirs(t *testing.T) {
	good := emptyBackup(t)
	for name, prepare := range map[string]func(t *testing.T, dir string){
		"link": func(t *testing.T, dir string) {
			if err := os.Symlink(t.TempDir(), dir); err != nil {
				t.Fatal(err)
			}
		},
		"mount": func(t *testing.T, dir string) {
			if err := os.Mkdir(dir, 0o700); err != nil {
				t.Fatal(err)
			}
			err := unix.Mount("tmpfs", dir, "tmpfs", 0, "size=64m")
			need.That(t, err == nil, fmt.Sprint("the right to mount a file system: ", err))
			t.Cleanup(func() {
				if err := unix.Unmount(dir, unix.MNT_DETACH); err != nil {
					t.Error(err)
				}
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			dir := filepath.Join(t.TempDir(), "data")
			prepare(t, dir)
			before, err := os.Lstat(dir)
			if err != nil {
				t.Fatal(err)
			}
			if _, err := Restore(dir, bytes.NewReader(good), Plan{}); err != nil {
				t.Fatal(err)
			}
			flipBit(t, filepath.Join(dir, memberfile.Name), 30)
			s, err := Salvage(dir)
			if err != nil {
				t.Fatal(err)
			}
			if _, err := Check(dir); err != nil {
				t.Error(err)
			}
			aside, err := datadir.SetAside(vfs.OS(), dir)
			if err != nil || aside == s.RenamedTo {
				t.Errorf("SetAside = %q, %v", aside, err)
			}
			if _, err := Check(aside); err != nil {
				t.Error(err)
			}
			if data, err := datadir.DataNames(vfs.OS(), dir); err != nil || len(data) > 0 {
				t.Errorf("the directory still contains %v, %v", data, err)
			}
			if after, err := os.Lstat(dir); err != nil || !os.SameFile(before, after) {
				t.Errorf("the directory was replaced: %v, %v", after, err)
			}
		})
	}
}

// TestFilesOfOtherUser restores and recovers the data of another user as root. The files must
// belong to that user, also after an error.
func TestFilesOfOtherUser(t *testing.T) {
	need.Root(t)
	const user, group = 65534, 65533
	dir := t.TempDir()
	if err := os.Chown(dir, user, group); err != nil {
		t.Fatal(err)
	}
	check := func() {
		t.Helper()
		err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
			info, infoErr := d.Info()
			if u, g, _ := vfs.Owner(info); u != user || g != group {
				t.Errorf("%s belongs to %d:%d, want %d:%d", path, u, g, user, group)
			}
			return errors.Join(err, infoErr)
		})
		if err != nil {
			t.Error(err)
		}
	}
	if _, err := Recover(dir, time.Time{}); err == nil {
		t.Error("Recover accepted an empty directory")
	}
	check()
	if _, err := Restore(dir, bytes.NewReader(emptyBackup(t)), Plan{}); err != nil {
		t.Fatal(err)
	}
	check()
	if _, err := Recover(dir, time.Time{}); err != nil {
		t.Fatal(err)
	}
	check()
}
