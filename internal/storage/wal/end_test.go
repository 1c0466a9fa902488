package wal

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/concord-kv/concord/internal/storage/vfs"
)

const endPath = "wal/" + endName

// appendEach makes one write per entry.
func appendEach(t *testing.T, l *Log, count, size int) {
	t.Helper()
	for range count {
		i := l.LastIndex() + 1
		must(t, l.Append(Batch{Entries: entries(i, i+1, 1, size), State: State{Term: 1, Vote: 1, Commit: i}}))
	}
}

// stoppedLog returns a log with one write per entry after a clean stop or a crash, and the segment
// with the last write.
func stoppedLog(t *testing.T, o Options, clean bool, count, size int) (fs *vfs.Mem, newest string) {
	t.Helper()
	fs = &vfs.Mem{}
	l := mustOpen(t, fs, o)
	appendEach(t, l, count, size)
	if clean {
		must(t, l.Close())
	} else {
		must(t, l.closeFiles(l.segments))
	}
	fs.Crash(rand.New(rand.NewPCG(1, 1)))
	return fs, l.current.path
}

func editFile(t *testing.T, fs *vfs.Mem, name string, edit func([]byte) []byte) {
	t.Helper()
	b, err := fs.ReadFile(name)
	must(t, err)
	must(t, fs.WriteFile(name, edit(b)))
}

// wantDamage checks that Open, Verify and TruncateDamaged report the same damage, that only
// TruncateDamaged changes files, and that the log then accepts writes. It returns the last index
// that remains.
func wantDamage(t *testing.T, fs *vfs.Mem, file string) (last uint64) {
	t.Helper()
	fs.Hook = func(op vfs.Op) error {
		if op.Kind != vfs.OpOpen && op.Kind != vfs.OpRead && op.Kind != vfs.OpReadDir && op.Kind != vfs.OpMkdir {
			t.Errorf("%v of %s in a damaged log", op.Kind, op.Name)
		}
		return nil
	}
	_, err := Open(fs, "wal", smallSegments)
	damage, ok := errors.AsType[*CorruptError](err)
	if !ok || damage.File != file {
		t.Fatalf("Open returned %v, want damage in %s", err, file)
	}
	_, err = Verify(fs, "wal")
	verified, _ := errors.AsType[*CorruptError](err)
	fs.Hook = nil
	removed, err := TruncateDamaged(fs, "wal")
	must(t, err)
	if diff := cmp.Diff([]*CorruptError{damage, damage}, []*CorruptError{verified, removed}); diff != "" {
		t.Fatalf("the damage of Verify and TruncateDamaged differs from that of Open (-want +got):\n%s", diff)
	}
	l := mustOpen(t, fs, smallSegments)
	last = l.LastIndex()
	appendEach(t, l, 1, 10)
	must(t, l.Close())
	wantIntact(t, fs, last+1)
	return last
}

func wantIntact(t *testing.T, fs *vfs.Mem, last uint64) {
	t.Helper()
	l := mustOpen(t, fs, smallSegments)
	if l.LastIndex() != last {
		t.Errorf("the log ends with entry %d, want %d", l.LastIndex(), last)
	}
	must(t, l.Close())
}

// clearLastWrite overwrites the last write with zeros, and returns its file.
func clearLastWrite(t *testing.T, fs *vfs.Mem) string {
	t.Helper()
	file, lo, hi := lastWrite(t, readFiles(t, fs))
	editFile(t, fs, file, func(b []byte) []byte {
		clear(b[lo:hi])
		return b
	})
	return file
}

func TestShortenedSegmentIsDamage(t *testing.T) {
	o := Options{SegmentSize: 16 << 10}
	for _, clean := range []bool{true, false} {
		for length := sectorSize; length < 16<<10; length += sectorSize / 2 {
			fs, newest := stoppedLog(t, o, clean, 40, 100)
			editFile(t, fs, newest, func(b []byte) []byte { return b[:length] })
			wantDamage(t, fs, newest)
		}
	}
}

// Releases up to 0.4.0 write no end record.
func TestShortenedSegmentWithoutEndRecordIsDamage(t *testing.T) {
	const writes, sectorsPerWrite = 10, 2
	for length := sectorSize; length <= (1+writes*sectorsPerWrite)*sectorSize; length += sectorSize / 2 {
		fs, newest := stoppedLog(t, Options{SegmentSize: 16 << 10}, false, writes, 600)
		must(t, fs.Remove(endPath))
		editFile(t, fs, newest, func(b []byte) []byte { return b[:length] })
		if last, want := wantDamage(t, fs, newest), uint64(length/sectorSize-1)/sectorsPerWrite; last != want {
			t.Errorf("%d entries remain of %d bytes, want %d", last, length, want)
		}
	}
}

func TestDeletedNewestSegmentIsDamage(t *testing.T) {
	for _, clean := range []bool{true, false} {
		for count := 1; count < 30; count++ {
			fs, newest := stoppedLog(t, smallSegments, clean, count, 100)
			for _, file := range walFiles(t, fs) {
				if file >= newest { // includes the prepared segment
					must(t, fs.Remove(file))
				}
			}
			if len(walFiles(t, fs)) == 0 {
				newest = endPath
			}
			wantDamage(t, fs, newest)
		}
	}
}

func TestDeletedPreparedSegmentIsNoDamage(t *testing.T) {
	fs, _ := stoppedLog(t, smallSegments, true, 3, 100)
	must(t, fs.Remove(segmentPath("wal", 2)))
	wantIntact(t, fs, 3)
}

func TestZeroedLastPageAfterCleanCloseIsDamage(t *testing.T) {
	fs, newest := stoppedLog(t, Options{SegmentSize: 64 << 10}, true, 23, 100) // the header and 23 writes fill three pages
	editFile(t, fs, newest, func(b []byte) []byte {
		clear(b[2*4096 : 3*4096])
		return b
	})
	if last := wantDamage(t, fs, newest); last != 15 {
		t.Errorf("%d entries remain, want 15", last)
	}
}

func TestMissingLastWriteIsNoDamageAfterCrash(t *testing.T) {
	fs, _ := stoppedLog(t, smallSegments, false, 5, 100)
	clearLastWrite(t, fs)
	wantIntact(t, fs, 4)
}

// A member acts on all writes that Open has found, so they count as acknowledged.
func TestOpenRecordsTheEnd(t *testing.T) {
	fs, _ := stoppedLog(t, smallSegments, false, 5, 100)
	mustOpen(t, fs, smallSegments)
	fs.Crash(rand.New(rand.NewPCG(1, 1)))
	wantDamage(t, fs, clearLastWrite(t, fs))
}

func TestSegmentsOfAnotherLogAreDamage(t *testing.T) {
	fs, _ := stoppedLog(t, smallSegments, true, 3, 100)
	other, _ := stoppedLog(t, smallSegments, true, 5, 100)
	for name, b := range readFiles(t, other) {
		must(t, fs.WriteFile(name, b))
	}
	if last := wantDamage(t, fs, endPath); last != 5 {
		t.Errorf("%d entries remain, want 5", last)
	}
}

func TestInvalidEndRecordIsReplaced(t *testing.T) {
	for name, damage := range map[string]func(*vfs.Mem) error{
		"missing": func(fs *vfs.Mem) error { return fs.Remove(endPath) },
		"empty":   func(fs *vfs.Mem) error { return fs.WriteFile(endPath, nil) },
		"flipped": func(fs *vfs.Mem) error { return fs.Flip(endPath, 30, 1) },
	} {
		t.Run(name, func(t *testing.T) {
			fs, _ := stoppedLog(t, smallSegments, true, 5, 100)
			must(t, damage(fs))
			wantIntact(t, fs, 5)
			wantDamage(t, fs, clearLastWrite(t, fs))
		})
	}
}

// A release that does not know the end record leaves it unchanged, whatever it does to the
// segments.
func TestOldEndRecordStaysValid(t *testing.T) {
	fs := &vfs.Mem{}
	s := &randomCalls{rng: rand.New(rand.NewPCG(2, 2))}
	var records [][]byte
	for range 40 {
		must(t, s.restart(fs, smallSegments))
		for range 5 {
			must(t, s.step())
		}
		must(t, s.log.Close())
		record, err := fs.ReadFile(endPath)
		must(t, err)
		records = append(records, record)
		for _, record := range records {
			must(t, fs.WriteFile(endPath, record))
			_, err := Verify(fs, "wal")
			must(t, err)
		}
	}
}

func TestAppendSyncsOnce(t *testing.T) {
	syncs := 0
	fs := &vfs.Mem{Hook: func(op vfs.Op) error {
		if op.Kind == vfs.OpSync || op.Kind == vfs.OpSyncDir {
			syncs++
		}
		return nil
	}}
	l := mustOpen(t, fs, Options{Synchronous: true})
	defer l.Close()
	appendEach(t, l, 1, 100) // records the segment
	syncs = 0
	appendEach(t, l, 100, 100)
	if syncs != 100 {
		t.Errorf("100 writes needed %d syncs", syncs)
	}
}

func TestEndIsRecordedOnFullDisk(t *testing.T) {
	fs := &vfs.Mem{}
	l := mustOpen(t, fs, smallSegments)
	fs.Resize(1)
	appendEach(t, l, 5, 100)
	must(t, l.Close())
	wantIntact(t, fs, 5)
	file := clearLastWrite(t, fs)
	fs.Resize(0)
	wantDamage(t, fs, file)
}

// The first start after an upgrade has to create the file, and a copy-on-write file system needs
// space to overwrite it.
func TestLogWorksWithoutSpaceForEndRecord(t *testing.T) {
	for _, kind := range []vfs.OpKind{vfs.OpWrite, vfs.OpSync} {
		fs, _ := stoppedLog(t, smallSegments, true, 3, 100)
		must(t, fs.Remove(endPath))
		fs.Hook = func(op vfs.Op) error {
			if op.Name == endPath && op.Kind == kind {
				return syscall.ENOSPC
			}
			return nil
		}
		wantIntact(t, fs, 3)
		l := mustOpen(t, fs, smallSegments)
		appendEach(t, l, 1, 100)
		fs.Hook = nil
		appendEach(t, l, 1, 100) // repeats the attempt
		fs.Crash(rand.New(rand.NewPCG(1, 1)))
		wantDamage(t, fs, clearLastWrite(t, fs))
	}
}

// A crash can undo the growth of a segment, so that the file ends inside the write or directly
// after it.
func TestCrashWhileSegmentGrowsIsNoDamage(t *testing.T) {
	for size := 6 << 10; size < 10<<10; size += 100 {
		fs, _ := stoppedLog(t, smallSegments, true, 3, 100)
		l := mustOpen(t, fs, smallSegments)
		fs.Hook = func(op vfs.Op) error {
			if op.Kind == vfs.OpSync {
				return syscall.EIO
			}
			return nil
		}
		if err := l.Append(Batch{Entries: entries(4, 5, 1, size)}); !errors.Is(err, ErrFailed) {
			t.Fatalf("Append returned %v, want ErrFailed", err)
		}
		fs.Hook = nil
		editFile(t, fs, l.encoder.segment.path, func(b []byte) []byte { return b[:smallSegments.SegmentSize] })
		if _, err := Verify(fs, "wal"); err != nil {
			t.Errorf("entry of %d bytes: %v", size, err)
		}
	}
}

func TestIncompleteReserveBecomesValidSegment(t *testing.T) {
	fs, _ := stoppedLog(t, smallSegments, true, 1, 100)
	must(t, fs.WriteFile("wal/"+reserveName, nil))
	fs.Hook = func(op vfs.Op) error {
		if op.Kind == vfs.OpAllocate && filepath.Ext(op.Name) == tempSuffix {
			return syscall.ENOSPC
		}
		return nil
	}
	l := mustOpen(t, fs, smallSegments)
	for l.current.header.number < 3 {
		appendEach(t, l, 3, 100)
	}
	must(t, l.Close())
	wantIntact(t, fs, l.LastIndex())
}

func TestOpenLogNoticesShortenedSegment(t *testing.T) {
	fs := &vfs.Mem{}
	l := mustOpen(t, fs, smallSegments)
	appendEach(t, l, 3, 100)
	must(t, l.current.file.Truncate(smallSegments.SegmentSize/2))
	if !l.Overwritten("wal") {
		t.Fatal("the log has not noticed that the file is shorter")
	}
	must(t, l.Append(Batch{Snapshot: Position{Index: 3, Term: 1}}))
	must(t, l.TruncateBefore(4))
	must(t, l.Close())
	wantIntact(t, fs, 3)
}

func TestOpenLogReplacesDeletedEndRecord(t *testing.T) {
	fs := &vfs.Mem{}
	l := mustOpen(t, fs, smallSegments)
	appendEach(t, l, 3, 100)
	must(t, fs.Remove(endPath))
	must(t, l.Close())
	wantDamage(t, fs, clearLastWrite(t, fs))
}

func TestCloseLeavesReplacedDirectoryAlone(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "wal")
	moved, err := Open(vfs.OS(), dir, smallSegments)
	must(t, err)
	appendEach(t, moved, 3, 100)
	must(t, os.Rename(dir, dir+".moved"))
	other, err := Open(vfs.OS(), dir, smallSegments)
	must(t, err)
	must(t, errors.Join(other.Close(), moved.Close()))
	_, err = Verify(vfs.OS(), dir)
	must(t, err)
}

func TestExists(t *testing.T) {
	check := func(fs vfs.FS, want bool, when string) {
		t.Helper()
		if got, err := Exists(fs, "wal"); got != want || err != nil {
			t.Errorf("%s: Exists returned %v, %v; want %v", when, got, err, want)
		}
	}
	fs := &vfs.Mem{}
	check(fs, false, "no directory")
	must(t, fs.MkdirAll("wal"))
	must(t, fs.WriteFile("wal/next"+tempSuffix, nil))
	check(fs, false, "interrupted creation")
	for _, clean := range []bool{true, false} {
		fs, _ := stoppedLog(t, Options{}, clean, 0, 0)
		check(fs, true, fmt.Sprintf("new log, clean stop: %v", clean))
		for _, file := range walFiles(t, fs) {
			must(t, fs.Remove(file))
		}
		check(fs, true, "only the end record")
	}
}

func TestFirstWriteOfANewLogIsRecorded(t *testing.T) {
	fs, _ := stoppedLog(t, smallSegments, false, 1, 100)
	wantDamage(t, fs, clearLastWrite(t, fs))
}

func TestEndRecordOfAnotherFormatIsIgnored(t *testing.T) {
	for _, offset := range []int{0, len(endMagic)} { // of the magic bytes and the version
		fs, _ := stoppedLog(t, smallSegments, true, 3, 100)
		record := endRecord{Log: 1, Seq: 9}.encode()
		record[offset]++
		sealSector(record, sectorPlace{}, sectorHeader)
		must(t, fs.WriteFile(endPath, record))
		wantIntact(t, fs, 3)
	}
}

func TestLogWithoutEndRecordExists(t *testing.T) {
	fs, _ := stoppedLog(t, smallSegments, true, 3, 100)
	must(t, fs.Remove(endPath))
	if exists, err := Exists(fs, "wal"); !exists || err != nil {
		t.Errorf("Exists returned %v, %v; want true", exists, err)
	}
}

func TestSegmentThatEndsInsideASectorIsDamage(t *testing.T) {
	fs, file := stoppedLog(t, smallSegments, true, 3, 100)
	must(t, fs.Remove(endPath))
	editFile(t, fs, file, func(b []byte) []byte { return b[:len(b)-1] })
	wantDamage(t, fs, file)
}

func TestEndIsRecordedWithoutFreeDescriptors(t *testing.T) {
	fs := &vfs.Mem{}
	l := mustOpen(t, fs, smallSegments)
	appendEach(t, l, 3, 100)
	failCalls(fs, vfs.OpOpen, "", syscall.EMFILE)
	must(t, l.Close())
	wantDamage(t, fs, clearLastWrite(t, fs))
}

func TestLogWorksIfEndFileCannotBeCreated(t *testing.T) {
	fs, _ := stoppedLog(t, smallSegments, true, 3, 100)
	must(t, fs.Remove(endPath))
	fs.Hook = func(op vfs.Op) error {
		if op.Kind == vfs.OpSync { // Open has read the log
			failCalls(fs, vfs.OpOpen, endPath, syscall.ENOSPC)
		}
		return nil
	}
	l := mustOpen(t, fs, smallSegments)
	appendEach(t, l, 1, 100)
	must(t, l.Close())
	fs.Hook = nil
	wantIntact(t, fs, 4)
}
