package wal

import (
	"os"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/concord-kv/concord/internal/storage/vfs"
)

const (
	reservePath = "wal/" + reserveName
	nextPath    = "wal/next" + tempSuffix
)

func TestReserveSurvivesAPowerFailure(t *testing.T) {
	fs, _ := stoppedLog(t, smallSegments, true, 3, 100)
	must(t, fs.Remove(reservePath))
	mustOpen(t, fs, Options{SegmentSize: 8 << 10, Reserve: 4 << 10, Synchronous: true})
	fs.LoseUnsynced()
	if b, err := fs.ReadFile(reservePath); len(b) != 4<<10 {
		t.Errorf("the reserve has %d bytes (error: %v), want 4 KiB", len(b), err)
	}
}

func TestReserveCanBeDisabled(t *testing.T) {
	fs := &vfs.Mem{}
	must(t, mustOpen(t, fs, Options{SegmentSize: 8 << 10, Reserve: -1, Synchronous: true}).Close())
	_, err := fs.ReadFile(reservePath)
	wantError(t, err, os.ErrNotExist)
}

func TestReserveOfAnySizeBecomesValidSegment(t *testing.T) {
	fs := &vfs.Mem{}
	l := mustOpen(t, fs, Options{SegmentSize: 8 << 10, Reserve: 10_000, Synchronous: true})
	failCalls(fs, vfs.OpAllocate, nextPath, syscall.ENOSPC)
	for l.current.header.number < 3 {
		appendEach(t, l, 1, 100)
	}
	must(t, l.Close())
	wantIntact(t, fs, l.LastIndex())
}

func TestOpenReplacesMissingReserve(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs, _ := stoppedLog(t, smallSegments, true, 3, 100) // has a prepared segment
		must(t, fs.Remove(reservePath))
		l := mustOpen(t, fs, Options{SegmentSize: smallSegments.SegmentSize})
		defer l.Close()
		synctest.Wait()
		_, err := fs.ReadFile(reservePath)
		must(t, err)
	})
}

func TestDiskIsFullIfEitherFileLacksSpace(t *testing.T) {
	for _, file := range []string{nextPath, reservePath} {
		fs, _ := stoppedLog(t, smallSegments, true, 3, 100)
		must(t, fs.Remove(segmentPath("wal", 2)))
		must(t, fs.Remove(reservePath))
		failCalls(fs, vfs.OpAllocate, file, syscall.ENOSPC)
		l := mustOpen(t, fs, smallSegments)
		if !l.DiskFull() {
			t.Errorf("DiskFull is false without space for %s", file)
		}
		must(t, l.Close())
	}
}

// On a copy-on-write file system, only the deletion of the reserve provides space.
func TestUnwritableReserveMakesRoomForASmallSegment(t *testing.T) {
	fs := &vfs.Mem{}
	l := mustOpen(t, fs, Options{SegmentSize: 64 << 10, Synchronous: true})
	fs.Hook = func(op vfs.Op) error {
		_, err := fs.ReadFile(reservePath)
		hasReserve := err == nil
		allocatesSegment := op.Kind == vfs.OpAllocate && op.Name == nextPath
		fits := !hasReserve && op.Len < 64<<10
		if allocatesSegment && !fits {
			return syscall.ENOSPC
		}
		if op.Kind == vfs.OpWrite && op.Name == reservePath {
			return syscall.ENOSPC
		}
		return nil
	}
	for l.current.header.number < 3 {
		appendEach(t, l, 1, 100)
	}
	must(t, l.Close())
}

func TestOpenGivesUpTheReserveOnlyForLackOfSpace(t *testing.T) {
	for cause, want := range map[error]error{syscall.ENOSPC: nil, syscall.EIO: syscall.EIO} {
		fs, _ := stoppedLog(t, smallSegments, true, 3, 100)
		fs.Hook = func(op vfs.Op) error {
			if _, err := fs.ReadFile(reservePath); err == nil && op.Kind == vfs.OpWrite {
				return cause
			}
			return nil
		}
		l, err := Open(fs, "wal", smallSegments)
		wantError(t, err, want)
		if err == nil {
			must(t, l.Close())
		}
	}
}

// A log that reopens itself would fail for good after any other error.
func TestOpenWithoutReserveReportsFullDisk(t *testing.T) {
	o := Options{SegmentSize: 8 << 10, Reserve: -1, Synchronous: true}
	fs, _ := stoppedLog(t, o, true, 3, 100)
	failCalls(fs, vfs.OpWrite, "", syscall.ENOSPC)
	_, err := Open(fs, "wal", o)
	wantError(t, err, syscall.ENOSPC)
}
