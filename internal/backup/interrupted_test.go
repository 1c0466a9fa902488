package backup

import (
	"bytes"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/concord-kv/concord/internal/storage/datadir"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/need"
)

// TestInterruptedSalvage interrupts Salvage after each step. The old files are never lost, and the next
// call completes the work. On a mount point, the old files stay inside the data directory.
func TestInterruptedSalvage(t *testing.T) {
	need.Long(t)
	master, _ := newUsedDir(t)
	flipBit(t, firstMatch(t, master, "wal/*.wal"), 3)
	for name, mounted := range map[string]bool{"directory": false, "mount point": true} {
		t.Run(name, func(t *testing.T) {
			for steps := int64(0); ; steps++ {
				dir := filepath.Join(t.TempDir(), "d")
				if err := os.CopyFS(dir, os.DirFS(master)); err != nil {
					t.Fatal(err)
				}
				old := relative(readTree(t, dir), dir)
				_, err := salvageWithCrash(dir, steps, mounted)
				if err != nil && !errors.Is(err, errCrash) {
					t.Fatalf("step %d: %v", steps, err)
				}
				checkAfterCrash(t, dir, old, mounted)
				if t.Failed() {
					t.Fatalf("failed after step %d", steps)
				}
				if err == nil {
					if steps < 20 {
						t.Errorf("the test ended after only %d steps", steps)
					}
					return
				}
			}
		})
	}
}

// salvageWithCrash runs Salvage in a process that ends after some steps.
func salvageWithCrash(dir string, steps int64, mounted bool) (Salvaged, error) {
	m := crashingFS{vfs.OS(), new(atomic.Int64), ""}
	if mounted {
		m.mounted = dir
	}
	m.steps.Store(steps)
	s := salvage{fs: m, dir: dir}
	return s.run(true)
}

// checkAfterCrash completes the recovery and checks that the old files are unchanged.
func checkAfterCrash(t *testing.T, dir string, old map[string]string, mounted bool) {
	t.Helper()
	found, err := salvageWithCrash(dir, noCrash, mounted)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := Check(dir); err != nil {
		t.Error(err)
	}
	aside := dir + ".aside-1"
	if mounted {
		aside = filepath.Join(dir, "aside-1")
	}
	if got := relative(readTree(t, aside), aside); !maps.Equal(got, old) {
		t.Errorf("%s contains %v instead of the old files", aside, slices.Sorted(maps.Keys(got)))
	}
	if left, err := filepath.Glob(dir + "/new.*"); err != nil || len(left) > 0 {
		t.Errorf("temporary directories remain after %+v: %v, %v", found, left, err)
	}
}

// relative returns the files with paths relative to dir, without the lock file.
func relative(all map[string]string, dir string) map[string]string {
	out := map[string]string{}
	for path, data := range all {
		if name, err := filepath.Rel(dir, path); err == nil && filepath.Base(name) != "LOCK" {
			out[name] = data
		}
	}
	return out
}

// TestInterruptedRestore interrupts Restore after each step. No member can start without the data.
func TestInterruptedRestore(t *testing.T) {
	good := emptyBackup(t)
	for steps := int64(0); ; steps++ {
		dir := filepath.Join(t.TempDir(), "d")
		fsys := crashingFS{vfs.OS(), new(atomic.Int64), ""}
		fsys.steps.Store(steps)
		_, err := restoreState(fsys, dir, loader(good), Plan{})
		if err == nil {
			return
		}
		if !errors.Is(err, errCrash) {
			t.Fatalf("step %d: %v", steps, err)
		}
		if _, err := os.Stat(filepath.Join(dir, datadir.BuildingDir)); err != nil {
			continue // no new data, or FinishReplace completes the work
		}
		if _, err := datadir.FinishReplace(vfs.OS(), dir); kv.CodeOf(err) != kv.FailedPrecondition || !strings.Contains(err.Error(), "backup restore") {
			t.Errorf("step %d: FinishReplace = %v", steps, err)
		}
		if _, err := Restore(dir, bytes.NewReader(good), Plan{}); err != nil {
			t.Errorf("step %d: %v", steps, err)
		}
		if _, err := Check(dir); err != nil {
			t.Errorf("step %d: %v", steps, err)
		}
	}
}

// TestStagesAreDurable checks that the name of the subdirectory with the new data is durable before files
// are moved.
func TestStagesAreDurable(t *testing.T) {
	fsys := &stageFS{FS: vfs.OS()}
	if _, err := restoreState(fsys, filepath.Join(t.TempDir(), "d"), loader(emptyBackup(t)), Plan{}); err != nil {
		t.Fatal(err)
	}
	if fsys.stages != 2 {
		t.Errorf("the new data had %d names, want 2", fsys.stages)
	}
}

// stageFS returns an error if a file is moved while the new name of a stage is not durable.
type stageFS struct {
	vfs.FS
	unsynced string // directory with a new name that is not durable
	stages   int
}

func (f *stageFS) Rename(from, to string) error {
	if f.unsynced != "" {
		return errors.New("rename " + from + " before " + f.unsynced + " was synced")
	}
	if name := filepath.Base(to); name == datadir.CompleteDir || name == datadir.InstallingDir {
		f.unsynced = filepath.Dir(to)
		f.stages++
	}
	return f.FS.Rename(from, to)
}

func (f *stageFS) SyncDir(dir string) error {
	if dir == f.unsynced {
		f.unsynced = ""
	}
	return f.FS.SyncDir(dir)
}

var errCrash = errors.New("simulated crash")

// noCrash is larger than the number of steps.
const noCrash = 1 << 30

// crashingFS simulates a process that ends after some steps. Its earlier changes remain, so it does
// not need to sync.
type crashingFS struct {
	vfs.FS
	steps   *atomic.Int64
	mounted string // a directory that files cannot leave
}

func (m crashingFS) step(do func() error) error {
	if m.steps.Add(-1) < 0 {
		return errCrash
	}
	return do()
}

func (m crashingFS) OpenFile(name string, flag int) (vfs.File, error) {
	if flag&os.O_CREATE != 0 {
		if err := m.step(func() error { return nil }); err != nil {
			return nil, err
		}
	}
	f, err := m.FS.OpenFile(name, flag)
	if err != nil {
		return nil, err
	}
	return crashingFile{f, m}, nil
}

func (m crashingFS) MkdirAll(dir string) error {
	return m.step(func() error { return os.MkdirAll(dir, 0o700) })
}

func (m crashingFS) Rename(from, to string) error {
	return m.step(func() error {
		if m.mounted != "" && !strings.HasPrefix(to, m.mounted+"/") {
			return syscall.EXDEV
		}
		return m.FS.Rename(from, to)
	})
}

func (m crashingFS) Remove(name string) error {
	return m.step(func() error { return m.FS.Remove(name) })
}

func (m crashingFS) SyncDir(string) error { return m.step(func() error { return nil }) }

// crashingFile is a file of a crashingFS.
type crashingFile struct {
	vfs.File
	fs crashingFS
}

func (f crashingFile) WriteAt(b []byte, off int64) (n int, err error) {
	err = f.fs.step(func() error { n, err = f.File.WriteAt(b, off); return err })
	return n, err
}

func (f crashingFile) Sync() error { return f.fs.SyncDir("") }

func loader(backup []byte) func() (*State, error) {
	return func() (*State, error) { return Load(bytes.NewReader(backup)) }
}
