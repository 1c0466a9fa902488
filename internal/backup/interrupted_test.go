package backup

import (
	"bytes"
	"context"
	"errors"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	node "github.com/concord-kv/concord/internal/member"
	"github.com/concord-kv/concord/internal/member/backups"
	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/internal/storage/datadir"
	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/internal/storage/snapshot"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/internal/storage/wal"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/crashpoint"
	"github.com/concord-kv/concord/test/harness/need"
)

// memDir must not exist on the real machine, because a member asks the operating system for its
// free space.
const memDir = "/simulated-disk/data"

// writeTree writes a result of [relative] to memDir.
func writeTree(t *testing.T, disk *crashpoint.Disk, files map[string]string) {
	t.Helper()
	for name, content := range files {
		path := filepath.Join(memDir, name)
		must(t, disk.MkdirAll(filepath.Dir(path)))
		must(t, disk.WriteFile(path, []byte(content)))
	}
}

// startAndRead starts a complete member, and returns its keys and values, or the error of the
// start.
func startAndRead(t *testing.T, disk vfs.FS, dir string) (map[string]string, error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	cfg := node.Config{Dir: dir}
	cfg.Hooks.Files = disk
	cfg.Hooks.SegmentSize = 64 << 10
	cfg.Hooks.Heap = func() int64 { return 0 }
	n, err := node.Open(ctx, cfg)
	if err != nil {
		return nil, err
	}
	defer func() { must(t, n.Close()) }()
	must(t, n.Ready(ctx))
	result, err := n.Range(ctx, kv.Range{Key: []byte("a"), End: []byte("z")})
	must(t, err)
	values := map[string]string{}
	for _, k := range result.KVs {
		values[string(k.Key)] = string(k.Value)
	}
	return values, nil
}

// checkStart requires the values after a start, and again after a power loss: the first start can
// have relied on changes that are only in the page cache.
func checkStart(t *testing.T, disk *crashpoint.Disk, want map[string]string) {
	t.Helper()
	for round := range 2 {
		if got, err := startAndRead(t, disk, memDir); err != nil || !maps.Equal(got, want) {
			t.Fatalf("start %d: got %v and %v, want %v", round+1, got, err, want)
		}
		disk.LoseUnsynced()
	}
}

// twoKeys are the values of newDirWithTwoKeys.
var twoKeys = map[string]string{"a": "1", "b": "2"}

// The old files are never lost. The member refuses them, or starts with the salvaged data.
func TestInterruptedSalvage(t *testing.T) {
	need.Long(t)
	master, _ := newUsedDir(t)
	flipBit(t, firstMatch(t, master, "wal/*.wal"), 3)
	old := relative(readTree(t, master), master)
	uninterrupted := copyOf(t, master)
	_, err := Salvage(uninterrupted)
	must(t, err)
	want, err := startAndRead(t, vfs.OS(), uninterrupted)
	must(t, err)
	for name, mountPoint := range map[string]string{"directory": "", "mount point": memDir} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			crashpoint.EachOnce(t, 50, func(t *testing.T, disk *crashpoint.Disk) {
				disk.MountPoint = mountPoint
				interruptSalvage(t, disk, maps.Clone(old), want)
			})
		})
	}
}

func interruptSalvage(t *testing.T, disk *crashpoint.Disk, old, want map[string]string) {
	writeTree(t, disk, old)
	var found Salvaged
	var salvageErr error
	disk.Interrupt(func() { found, salvageErr = (&salvage{fs: disk, dir: memDir}).run(true) })
	values, err := startAndRead(t, disk, memDir)
	reportsUnreadableFile := salvageErr == nil && errors.Is(errors.Join(found.Damage...), syscall.EIO)
	switch {
	case reportsUnreadableFile: // the result lacks its content, as with any other damage
		want = values
	case salvageErr != nil && kv.CodeOf(err) == kv.DataLoss:
		delete(old, memberfile.Name) // the refused start has counted itself there
		_, err = (&salvage{fs: disk, dir: memDir}).run(true)
		must(t, err)
	}
	checkStart(t, disk, want)
	checkAside(t, disk, old)
}

// checkAside checks that the old files are unchanged, and that no temporary directory remains.
func checkAside(t *testing.T, disk *crashpoint.Disk, old map[string]string) {
	t.Helper()
	aside := memDir + ".aside-1"
	if _, err := disk.ReadDir(aside); err != nil { // a mount point or the fault has prevented this name
		aside = memDir + "/aside-1"
	}
	for name, want := range old {
		if got, err := disk.ReadFile(filepath.Join(aside, name)); err != nil || string(got) != want {
			t.Errorf("%s in %s has changed: %v", name, aside, err)
		}
	}
	names, err := disk.ReadDir(memDir)
	must(t, err)
	if slices.ContainsFunc(names, func(name string) bool { return strings.HasPrefix(name, "new.") }) {
		t.Errorf("a temporary directory remains: %q", names)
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

// No member can start with a part of the data, or without data after the restore has begun to write
// it.
func TestInterruptedRestore(t *testing.T) {
	need.Long(t)
	t.Parallel()
	var good bytes.Buffer
	n := startMember(t, newDirWithTwoKeys(t))
	n.put(t, "b", "2", 0) // the member has then applied its whole log
	_, err := backups.Create(t.Context(), &good, n)
	must(t, err)
	n.stop()
	crashpoint.EachOnce(t, 50, func(t *testing.T, disk *crashpoint.Disk) {
		var restoreErr error
		disk.Interrupt(func() { _, restoreErr = restoreState(disk, memDir, loader(good.Bytes()), Plan{}) })
		names, _ := disk.ReadDir(memDir)
		untouched := len(names) == 0 || slices.Equal(names, []string{"LOCK"})
		building := slices.Contains(names, datadir.BuildingDir)
		if building {
			_, err := startAndRead(t, disk, memDir)
			if kv.CodeOf(err) != kv.FailedPrecondition || !strings.Contains(err.Error(), "backup restore") {
				t.Fatalf("the start has returned %v", err)
			}
		}
		if restoreErr != nil && (untouched || building) {
			_, err := restoreState(disk, memDir, loader(good.Bytes()), Plan{})
			must(t, err)
		}
		checkStart(t, disk, twoKeys)
	})
}

// The member starts as before or as a recovered member, and a second recovery completes the work.
func TestInterruptedRecover(t *testing.T) {
	need.Long(t)
	t.Parallel()
	master := newDirWithTwoKeys(t)
	files := relative(readTree(t, master), master)
	crashpoint.EachOnce(t, 50, func(t *testing.T, disk *crashpoint.Disk) {
		writeTree(t, disk, files)
		disk.Interrupt(func() { _, _ = recoverFrom(disk, memDir, time.Time{}) })
		log, err := wal.Verify(disk, filepath.Join(memDir, "wal"))
		must(t, err)
		reset := log.Snapshot.Index == log.Last
		if names, _ := disk.ReadDir(filepath.Join(memDir, "snap")); !reset && len(names) > 1 {
			t.Errorf("the member can load the snapshots %v too early", names)
		}
		checkStart(t, disk, twoKeys)
		r, err := recoverFrom(disk, memDir, time.Time{})
		if err != nil || r.Status.Revision != 3 || r.Status.Keys != 2 {
			t.Fatalf("second recovery: %+v, %v", r.Status, err)
		}
	})
}

func TestRecoveryIsAtomic(t *testing.T) {
	need.Long(t)
	t.Parallel()
	master := newDirOfRemovedMember(t)
	files := relative(readTree(t, master), master)
	outcomes := map[bool]int{}
	crashpoint.EachOnce(t, 50, func(t *testing.T, disk *crashpoint.Disk) {
		writeTree(t, disk, files)
		var err error
		disk.Interrupt(func() { _, err = recoverFrom(disk, memDir, time.Time{}) })
		recovered := checkOldOrNew(t, disk, memDir)
		if err == nil && !recovered {
			t.Fatal("the recovery has succeeded without an effect")
		}
		if recovered {
			disk.LoseUnsynced()
			checkStart(t, disk, twoKeys)
		}
		outcomes[recovered]++
	})
	if outcomes[false] < 10 || outcomes[true] < 10 {
		t.Errorf("too few faults before or after the recovery has taken effect: %v", outcomes)
	}
}

// checkOldOrNew checks the directory of newDirOfRemovedMember after an attempt to recover it. The
// preview, Check and the start must all find the old state, or all the new one.
func checkOldOrNew(t *testing.T, disk vfs.FS, dir string) (recovered bool) {
	t.Helper()
	preview := salvage{fs: disk, dir: dir}
	found, err := preview.run(false)
	must(t, err)
	recovered = len(found.Others) == 0
	o := newOverlay(disk)
	c := checker{fs: o, dir: dir, report: new(Report)}
	must(t, errors.Join(c.run(), o.close()))
	must(t, errors.Join(append(found.Damage, c.report.Damage...)...))

	values, err := startAndRead(t, disk, dir)
	if recovered && !maps.Equal(values, twoKeys) || !recovered && !errors.Is(err, node.ErrRemoved) {
		t.Fatalf("recovered: %v, but the start has returned %v and %v", recovered, values, err)
	}
	if _, err := disk.ReadDir(filepath.Join(dir, datadir.RecoveryDir)); !errors.Is(err, fs.ErrNotExist) {
		t.Fatalf("the temporary directory remains: %v", err)
	}
	id, err := memberfile.Load(disk, dir)
	must(t, err)
	log, err := wal.Open(disk, filepath.Join(dir, "wal"), wal.Options{Synchronous: true, SegmentSize: 1 << 20, Reserve: -1})
	must(t, err)
	snaps, err := snapshot.Open(disk, filepath.Join(dir, "snap"), snapshot.Options{})
	must(t, err)
	m := machine.New(machine.Options{})
	defer m.Close()
	info, err := replica.RestoreState(replica.Config{ID: id.ID, Cluster: id.ClusterID, Machine: m, Log: log, Snapshots: snapshots{snaps}})
	must(t, errors.Join(err, log.Close()))
	if found.Status.Keys != 2 || info.Index != found.Snapshot || c.report.From != found.Snapshot || m.Removed(8) != recovered {
		t.Fatalf("the start loads snapshot %d and Check %d, but the preview shows %+v", info.Index, c.report.From, found)
	}
	for _, f := range []memberfile.File{id, found.Member, c.report.Member} {
		if slices.Contains([]bool{f.Left, len(f.RejoinAt) > 0, f.DataMismatch}, recovered) {
			t.Fatalf("recovered: %v, but member.json is %+v", recovered, f)
		}
	}
	return recovered
}

// TestStagesAreDurable checks that the name of the subdirectory with the new data is durable before
// files are moved.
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

func loader(backup []byte) func() (*State, error) {
	return func() (*State, error) { return Load(bytes.NewReader(backup)) }
}

// Loading is the longest step of a restore. A failed repetition must not remove the mark either.
func TestRestoreMarksDirectoryBeforeLoading(t *testing.T) {
	for _, interrupted := range []bool{false, true} {
		fsys, dir := vfs.OS(), t.TempDir()
		if interrupted {
			must(t, fsys.MkdirAll(filepath.Join(dir, datadir.BuildingDir, "wal")))
		}
		refusesStart := func() bool {
			_, err := datadir.FinishReplace(fsys, dir)
			return kv.CodeOf(err) == kv.FailedPrecondition
		}
		damaged := errors.New("damaged backup")
		_, err := RestoreState(dir, func() (*State, error) {
			if !refusesStart() {
				t.Error("a member can start while the backup is loaded")
			}
			return nil, damaged
		}, Plan{})
		if !errors.Is(err, damaged) {
			t.Errorf("restore = %v; want %v", err, damaged)
		}
		if got := refusesStart(); got != interrupted {
			t.Errorf("after the failure, a start is refused = %v; want %v", got, interrupted)
		}
	}
}
