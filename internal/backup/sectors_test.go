package backup

import (
	"fmt"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/internal/storage/snapshot"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/internal/storage/wal"
)

// badSector is a disk on which one sector of one file cannot be read.
type badSector struct {
	vfs.FS
	path string
	at   int64
}

type badFile struct {
	vfs.File
	at int64
}

func (b badSector) OpenFile(name string, flag int) (vfs.File, error) {
	f, err := b.FS.OpenFile(name, flag)
	if err == nil && name == b.path {
		f = badFile{File: f, at: b.at}
	}
	return f, err
}

func (f badFile) ReadAt(b []byte, off int64) (int, error) {
	if off >= f.at+512 || off+int64(len(b)) <= f.at {
		return f.File.ReadAt(b, off)
	}
	n, _ := f.File.ReadAt(b[:max(0, f.at-off)], off)
	return n, syscall.EIO
}

// One unreadable sector holds no data that the member needs. A flipped bit at the same place costs
// nothing.
func TestRecoveryWithUnreadableSector(t *testing.T) {
	dir, _ := restoreNew(t, emptyBackup(t))
	n := startMember(t, dir)
	for i := range 20 {
		if i == 10 {
			_, err := n.Snapshot(t.Context())
			must(t, err)
		}
		n.put(t, fmt.Sprint("k", i), "v", 0)
	}
	n.stop()
	for _, c := range []struct {
		what, name string
		at         int64
	}{
		{"the optional end record", "wal/end", 0},
		{"unused space of the log", "wal/0000000000000001.wal", 900 << 10},
		{"an entry that the snapshot covers", "wal/0000000000000001.wal", 3 * 512},
		{"the older snapshot", "snap/0000000000000001.snap", 0},
		{"the identity", "member.json", 0},
	} {
		flipped := copyOf(t, dir)
		flipBit(t, filepath.Join(flipped, c.name), int(c.at)+20)
		control, err := Inspect(flipped)
		must(t, err)

		bad := copyOf(t, dir)
		disk := badSector{FS: vfs.OS(), path: filepath.Join(bad, c.name), at: c.at}
		s := salvage{fs: disk, dir: bad}
		found, err := s.run(false)
		if err != nil || len(found.Damage) == 0 || found.Status.Keys != control.Status.Keys {
			t.Errorf("%s: a flipped bit keeps %d keys; EIO keeps %d: %v", c.what, control.Status.Keys, found.Status.Keys, err)
		}
		_, err = snapshot.Open(disk, filepath.Join(bad, "snap"), snapshot.Options{})
		if err == nil {
			var log *wal.Log
			if log, err = wal.Open(disk, filepath.Join(bad, "wal"), wal.Options{Synchronous: true, Reserve: -1}); err == nil {
				must(t, log.Close())
			}
		}
		if err != nil && !replica.IsDamage(err) {
			t.Errorf("%s: the start fails, but not with damage, so neither healing nor --rejoin applies", c.what)
		}
		_, err = (&salvage{fs: disk, dir: bad}).run(true)
		must(t, err)
		if values, err := startAndRead(t, vfs.OS(), bad); len(values) != 20 {
			t.Errorf("%s: the recovered member has %d keys, want 20: %v", c.what, len(values), err)
		}
	}
}
