package search

import (
	"bytes"
	"os"
	"path"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/internal/storage/wal"
)

// processDisk wraps the disk of a machine for one member process. It signals an event before each
// modification of the disk, so that a fault can crash the process at exactly this point. After a
// crash, all modifications fail and have no effect.
type processDisk struct {
	*vfs.Mem
	process *process
	report  *report
}

func (d processDisk) change(do func() error) error {
	p := d.process
	if !p.crashed.Load() {
		p.machine.notify(diskChange, 0)
		p.machine.notify(startupChange, int(p.diskChanges.Add(1)))
	}
	if p.crashed.Load() {
		return syscall.EIO
	}
	return do()
}

func (d processDisk) OpenFile(name string, flag int) (vfs.File, error) {
	var file vfs.File
	open := func() (err error) {
		file, err = d.Mem.OpenFile(name, flag)
		return err
	}
	var err error
	if flag&(os.O_CREATE|os.O_TRUNC) == 0 {
		err = open()
	} else {
		err = d.change(open)
	}
	if err != nil {
		return nil, err
	}
	return processFile{File: file, disk: d, name: name}, nil
}

func (d processDisk) MkdirAll(dir string) error {
	return d.change(func() error { return d.Mem.MkdirAll(dir) })
}

func (d processDisk) Rename(from, to string) error {
	return d.change(func() error { return d.Mem.Rename(from, to) })
}

func (d processDisk) Exchange(a, b string) error {
	return d.change(func() error { return d.Mem.Exchange(a, b) })
}

func (d processDisk) Remove(name string) error {
	err := d.change(func() error { return d.Mem.Remove(name) })
	removedSnapshot := err == nil && path.Ext(name) == ".snap"
	if removedSnapshot && d.process.sawFullDisk.Load() && isDiskLimiter() {
		d.report.count(spaceFreed)
	}
	return err
}

// isDiskLimiter reports whether it was called from the member's loop that frees disk space. The
// test inspects the call stack because that loop logs nothing when it succeeds.
func isDiskLimiter() bool { return bytes.Contains(debug.Stack(), []byte(diskLimiter)) }

// hasIncompleteWrite reports whether an intact log ends with a part of a write.
func hasIncompleteWrite(disk *vfs.Mem) bool {
	log, err := wal.Verify(disk, path.Join(dataDir, "wal"))
	return err == nil && log.Torn
}

func (d processDisk) SyncDir(dir string) error {
	err := d.change(func() error { return d.Mem.SyncDir(dir) })
	p := d.process
	if err == nil && path.Base(dir) == "snap" && p.node.Load() != nil {
		names, _ := d.ReadDir(dir)
		names = slices.DeleteFunc(names, func(name string) bool { return snapshotIndex(name) == 0 })
		p.snapshotsAtSync.Store(int64(len(names)))
		if slices.ContainsFunc(names, func(name string) bool { return snapshotIndex(name) > p.applied.Load() }) {
			p.machine.notify(receivedSnapshot, 0)
		}
	}
	return err
}

// snapshotIndex returns the log index in the name of a snapshot file, or 0 if the name is not that
// of a snapshot.
func snapshotIndex(name string) uint64 {
	digits, isSnapshot := strings.CutSuffix(name, ".snap")
	index, err := strconv.ParseUint(digits, 16, 64)
	if !isSnapshot || err != nil {
		return 0
	}
	return index
}

type processFile struct {
	vfs.File
	disk processDisk
	name string
}

func (f processFile) WriteAt(b []byte, off int64) (n int, err error) {
	err = f.disk.change(func() error {
		n, err = f.File.WriteAt(b, off)
		return err
	})
	return n, err
}

func (f processFile) Truncate(size int64) error {
	return f.disk.change(func() error { return f.File.Truncate(size) })
}

func (f processFile) Allocate(off, n int64) error {
	return f.disk.change(func() error { return f.File.Allocate(off, n) })
}

// Sync syncs the file, after any injected disk delay or hang.
func (f processFile) Sync() error {
	p := f.disk.process
	// Simulate a slow sync only for WAL and snapshot files. Members hold a mutex while they sync
	// other files, and sleeping with a mutex held can freeze the test's fake clock.
	mayWait := strings.HasSuffix(f.name, ".wal") || path.Base(path.Dir(f.name)) == "snap"
	if mayWait && !p.crashed.Load() {
		time.Sleep(p.machine.state().syncDelay)
		for p.machine.state().hangs > 0 && !p.crashed.Load() {
			time.Sleep(50 * time.Millisecond)
		}
	}
	return f.disk.change(f.File.Sync)
}

// walk returns the paths of the files and the directories below dir.
func walk(disk *vfs.Mem, dir string) (files, dirs []string) {
	names, _ := disk.ReadDir(dir)
	for _, name := range names {
		name = path.Join(dir, name)
		if _, err := disk.ReadDir(name); err != nil {
			files = append(files, name)
			continue
		}
		innerFiles, innerDirs := walk(disk, name)
		files = append(files, innerFiles...)
		dirs = append(append(dirs, name), innerDirs...)
	}
	return files, dirs
}

// copyData copies the data directory of a stopped member to a disk that has none.
func copyData(from, to *vfs.Mem) error {
	files, dirs := walk(from, dataDir)
	for _, dir := range append(dirs, dataDir) {
		if err := to.MkdirAll(dir); err != nil {
			return err
		}
	}
	for _, name := range files {
		data, err := from.ReadFile(name)
		if err != nil {
			return err
		}
		if err := to.WriteFile(name, data); err != nil {
			return err
		}
	}
	return nil
}

// usedLength returns the size of a file, and its length without the zeros at the end.
func usedLength(disk *vfs.Mem, name string) (used, size int64) {
	data, _ := disk.ReadFile(name)
	return int64(len(bytes.TrimRight(data, "\x00"))), int64(len(data))
}

// dataSize returns the sum of the sizes of the files in the data directory.
func dataSize(disk *vfs.Mem) (sum int64) {
	files, _ := walk(disk, dataDir)
	for _, name := range files {
		f, err := disk.OpenFile(name, os.O_RDONLY)
		if err != nil {
			continue // the member has deleted it
		}
		size, _ := f.Size()
		sum += size
		_ = f.Close() // only read
	}
	return sum
}
