package keyfiles

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"testing"

	"github.com/concord-kv/concord/internal/config/configfile"
	"github.com/concord-kv/concord/kv"
)

func version(n, files int) (entries []configfile.Entry) {
	for i := range files {
		entries = append(entries, configfile.Entry{Key: fmt.Sprint("d/", i), Value: []byte(strconv.Itoa(n))})
	}
	return entries
}

var writers = map[string]func(*Files, []configfile.Entry, kv.Revision) error{"Replace": (*Files).Replace, "Switch": (*Files).Switch}

func TestConcurrentWriters(t *testing.T) {
	for name, write := range writers {
		dir := filepath.Join(t.TempDir(), "new")
		for n := 1; n <= 5; n++ {
			var all sync.WaitGroup
			for range 4 {
				all.Go(func() {
					f := &Files{Dir: dir}
					release, err := f.Claim("same")
					if err == nil {
						err = errors.Join(write(f, version(n, 20), kv.Revision(n)), release())
					}
					if err != nil {
						t.Errorf("%s: %v", name, err)
					}
				})
			}
			all.Wait()
			if got := sortedText(visibleFiles(t, dir, "")); got != sortedText(version(n, 20)) {
				t.Fatalf("%s, version %d: got\n%s", name, n, got)
			}
		}
	}
}

func TestOrderOfWriters(t *testing.T) {
	for name, write := range writers {
		dir := t.TempDir()
		slow, fast := &Files{Dir: dir}, &Files{Dir: dir}
		expect := func(f *Files, n, want int) {
			t.Helper()
			if err := write(f, version(n, n), kv.Revision(n)); err != nil || sortedText(visibleFiles(t, dir, "")) != sortedText(version(want, want)) {
				t.Errorf("%s, revision %d: got the error %v, or other files than those of revision %d", name, n, err, want)
			}
		}
		slow.BeforeRead()
		expect(fast, 10, 10)
		expect(slow, 9, 10)
		slow.BeforeRead() // the cluster was restored
		expect(slow, 2, 2)
	}
}

func TestSecondSwitchKeepsPreviousFiles(t *testing.T) {
	dir := t.TempDir()
	a, b := &Files{Dir: dir}, &Files{Dir: dir}
	err := a.Switch(version(1, 2), 1)
	previous, _ := os.Readlink(filepath.Join(dir, CurrentLink))
	if err := errors.Join(err, a.Switch(version(2, 2), 2), b.Switch(version(2, 2), 2)); err != nil || !exists(filepath.Join(dir, previous, "d/1")) {
		t.Errorf("got the error %v, or the previous files are deleted", err)
	}
	if err := a.Switch(version(2, 1), 3); err != nil || exists(filepath.Join(dir, "d/1")) {
		t.Errorf("got the error %v, or the file of a deleted key remains", err)
	}
}

// A full disk can interrupt Switch and leave a dangling link. A Switch to the old values must then
// reuse the existing files.
func TestSwitchAfterAFailedSwitch(t *testing.T) {
	f := &Files{Dir: t.TempDir()}
	current, dangling := filepath.Join(f.Dir, CurrentLink), filepath.Join(f.Dir, "new")
	err := errors.Join(f.Switch(version(1, 2), 1), os.Symlink(filepath.Join(CurrentLink, "new"), dangling))
	before, _ := os.Readlink(current)
	err = errors.Join(err, f.Switch(version(1, 2), 1))
	after, _ := os.Readlink(current)
	if _, missing := os.Lstat(dangling); err != nil || after != before || missing == nil {
		t.Errorf("got the error %v and the files %s; want the files %s without the link", err, after, before)
	}
}

func TestClaimAfterDeletedDirectory(t *testing.T) {
	for name, write := range writers {
		dir := filepath.Join(t.TempDir(), "files")
		first, second := &Files{Dir: dir}, &Files{Dir: dir}
		releaseFirst, err := first.Claim("a")
		if err := errors.Join(err, os.RemoveAll(dir), write(first, version(1, 1), 1)); err != nil {
			t.Fatal(err)
		}
		if _, err := second.Claim("b"); !errors.Is(err, ErrInUse) {
			t.Fatalf("%s: the first process has written the directory again: got %v, want ErrInUse", name, err)
		}
		err = os.RemoveAll(dir)
		releaseSecond, refused := second.Claim("b")
		if err := errors.Join(err, refused); err != nil {
			t.Fatal(err)
		}
		if err := write(first, version(2, 1), 2); !errors.Is(err, ErrInUse) {
			t.Errorf("%s: the second process has the new directory: got %v, want ErrInUse", name, err)
		}
		if err := errors.Join(releaseFirst(), releaseSecond()); err != nil {
			t.Error(err)
		}
	}
}

func TestClaimFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "file")
	var first, second FileClaim
	if err := errors.Join(first.Hold(path, "a"), second.Hold(path, "a")); err != nil {
		t.Fatal(err)
	}
	first.Release()
	if err := first.Hold(path, "b"); !errors.Is(err, ErrInUse) {
		t.Errorf("got %v, want ErrInUse", err)
	}
	second.Release()
	if err := errors.Join(create(path), os.Symlink(path, Marker(path, "lock"))); err != nil {
		t.Fatal(err)
	}
	err := first.Hold(path, "a")
	if data, _ := os.ReadFile(path); err == nil || len(data) > 0 {
		t.Errorf("a link in the place of the marker: got the error %v and the content %q", err, data)
	}
}

func TestOutdated(t *testing.T) {
	for name, write := range writers {
		dir := t.TempDir()
		own, other, old := &Files{Dir: dir}, &Files{Dir: dir}, version(1, 1)
		if err := errors.Join(write(own, old, 1), write(other, old, 2)); err != nil || own.Outdated(old, 3) {
			t.Errorf("%s: got the error %v, or equal files of another process count as outdated", name, err)
		}
		// The other process has read revision 2, and the key has its old value again at revision 3.
		if err := write(other, version(2, 1), 2); err != nil || sortedText(visibleFiles(t, dir, "")) != sortedText(old) {
			t.Errorf("%s: got the error %v, or an earlier revision has replaced the files", name, err)
		}
		if err := write(other, version(1, 2), 4); err != nil || !own.Outdated(old, 5) {
			t.Errorf("%s: got the error %v, or an additional file is not detected", name, err)
		}
	}
}
