package wal

import (
	"os"
	"syscall"
	"testing"

	"github.com/concord-kv/concord/internal/storage/vfs"
)

func TestSegmentWithAnotherNameIsDamage(t *testing.T) {
	fs, _ := stoppedLog(t, smallSegments, true, 3, 100)
	prepared, err := fs.ReadFile(segmentPath("wal", 2))
	must(t, err)
	must(t, fs.WriteFile(segmentPath("wal", 3), prepared))
	wantDamage(t, fs, segmentPath("wal", 3))
}

func TestMissingDirectoryIsNoDamage(t *testing.T) {
	_, err := Verify(&vfs.Mem{}, "wal")
	must(t, err)
}

func TestOpenRemovesOnlyItsOwnLeftovers(t *testing.T) {
	fs := &vfs.Mem{}
	must(t, fs.MkdirAll("wal"))
	files := map[string]error{
		"wal/old" + tempSuffix: os.ErrNotExist, segmentPath("wal", 1) + freeSuffix: os.ErrNotExist, "wal/notes": nil,
	}
	for name := range files {
		must(t, fs.WriteFile(name, nil))
	}
	wantIntact(t, fs, 0)
	for name, want := range files {
		_, err := fs.ReadFile(name)
		wantError(t, err, want)
	}
}

// Only the later writes show that the lost one was acknowledged.
func TestLostWriteBeforeOthersIsDamage(t *testing.T) {
	fs, file := stoppedLog(t, smallSegments, false, 5, 100)
	editFile(t, fs, file, func(b []byte) []byte {
		clear(b[3*sectorSize : 4*sectorSize])
		return b
	})
	if last := wantDamage(t, fs, file); last != 2 {
		t.Errorf("%d entries remain, want 2", last)
	}
}

func TestReadErrorAfterTheLastWriteIsReported(t *testing.T) {
	fs, _ := stoppedLog(t, smallSegments, true, 3, 100)
	failReads(fs, segmentPath("wal", 2), 1, syscall.ENOMEM)
	_, err := Verify(fs, "wal")
	wantError(t, err, syscall.ENOMEM)
}

func TestOldestSegmentMustProveThatNoEntryIsMissing(t *testing.T) {
	for reason, fill := range map[string]func(*encoder){
		"does not start with a base record": func(e *encoder) { e.state(State{Term: 1}) },
		"entries from 1 on":                 func(e *encoder) { e.base(Position{}, 2, 3) },
	} {
		t.Run(reason, func(t *testing.T) {
			fs := &vfs.Mem{}
			l := mustOpen(t, fs, smallSegments)
			appendEach(t, l, 3, 100)
			must(t, l.beginWrite(smallSegments.SegmentSize, 0))
			l.encoder.begin(l.encoder.segment, 1, 0) // drops the usual first records of the new segment
			fill(&l.encoder)
			must(t, l.commitWrite())
			must(t, l.Close())
			must(t, fs.Remove(segmentPath("wal", 1)))
			_, err := Verify(fs, "wal")
			wantReason(t, err, reason)
		})
	}
}

func TestSegmentWithTheLastWriteIsNeverObsolete(t *testing.T) {
	fs := &vfs.Mem{}
	l := mustOpen(t, fs, smallSegments)
	appendEach(t, l, 3, 100)
	must(t, l.beginWrite(0, 0))
	l.encoder.base(Position{}, 9, 3)
	must(t, l.commitWrite())
	must(t, l.Close())
	wantIntact(t, fs, 3)
}

// hugeFiles reports a size above maxSegmentSize for each file.
type hugeFiles struct{ vfs.FS }

func (fs hugeFiles) OpenFile(name string, flag int) (vfs.File, error) {
	file, err := fs.FS.OpenFile(name, flag)
	return hugeFile{file}, err
}

type hugeFile struct{ vfs.File }

func (hugeFile) Size() (int64, error) { return maxSegmentSize + sectorSize, nil }

func TestHugeSegmentIsDamage(t *testing.T) {
	fs, file := stoppedLog(t, smallSegments, true, 3, 100)
	_, err := openSegment(hugeFiles{fs}, file, os.O_RDONLY)
	wantReason(t, err, "larger than the maximum")
}

func TestVerifyReportsTheTermOfTheLastCommit(t *testing.T) {
	fs := &vfs.Mem{}
	l := mustOpen(t, fs, smallSegments)
	must(t, l.Append(Batch{Entries: entries(1, 3, 4, 10)}, Batch{Entries: entries(3, 5, 6, 10), State: State{Term: 6, Commit: 2}}))
	must(t, l.Close())
	if r, err := Verify(fs, "wal"); err != nil || r.CommitTerm != 4 {
		t.Errorf("got the term %d and the error %v, want 4", r.CommitTerm, err)
	}
}

func TestLostSegmentWithoutEntriesIsDamage(t *testing.T) {
	fs := &vfs.Mem{}
	l := mustOpen(t, fs, smallSegments)
	for term := uint64(1); l.current.header.number < 2; term++ {
		must(t, l.Append(Batch{State: State{Term: term}}))
	}
	must(t, l.Close())
	must(t, fs.Remove(segmentPath("wal", 1)))
	wantDamage(t, fs, segmentPath("wal", 1))
}

// A power failure has undone the removal of a segment whose only write was interrupted.
func TestObsoleteSegmentWithoutCompleteWriteIsNoDamage(t *testing.T) {
	fs := &vfs.Mem{}
	l := mustOpen(t, fs, smallSegments)
	unwritten := readFiles(t, fs)[segmentPath("wal", 2)]
	for l.current.header.number < 3 {
		appendEach(t, l, 1, 100)
	}
	must(t, dropEntries(t, l))
	must(t, l.Close())
	must(t, fs.WriteFile(segmentPath("wal", 2), unwritten))
	wantIntact(t, fs, l.LastIndex())
}
