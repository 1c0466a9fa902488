package wal

import (
	"errors"
	"io"
	"strings"
	"syscall"
	"testing"

	"github.com/concord-kv/concord/internal/storage/vfs"
)

// wantReason checks that err reports damage whose reason contains the given text.
func wantReason(t *testing.T, err error, reason string) {
	t.Helper()
	damage, ok := errors.AsType[*CorruptError](err)
	if !ok || !strings.Contains(damage.Reason, reason) {
		t.Fatalf("got the error %v, want damage with the reason %q", err, reason)
	}
}

// All checksums are valid, as after a fault of the RAM before the write.
func TestInvalidRecordsAreDamage(t *testing.T) {
	const writeNumberAt, chainAt = recordHeaderSize, recordHeaderSize + 8 // in the begin record
	entry := []byte{kindEntry, 1, 0, 0, 0, 0}
	for name, c := range map[string]struct {
		fill   func(*encoder) // the log has the entries 3 to 5
		reason string
	}{
		"no begin record":        {func(e *encoder) { e.buf[0] = kindSnapshot }, "does not start with its number"},
		"wrong write number":     {func(e *encoder) { e.buf[writeNumberAt]++ }, "does not start with its number"},
		"wrong chain":            {func(e *encoder) { e.buf[chainAt]++ }, "does not follow the previous write"},
		"second begin record":    {func(e *encoder) { e.record(kindBegin, e.seq, e.chain) }, "unexpected record"},
		"kind zero":              {func(e *encoder) { e.record(0) }, "unknown record kind"},
		"unknown kind":           {func(e *encoder) { e.record(kindEnd) }, "unknown record kind"},
		"short body":             {func(e *encoder) { e.record(kindState, 1, 1) }, "has 16 bytes instead of 24"},
		"entry without type":     {func(e *encoder) { e.record(kindPosition, 6, 1); e.record(kindEntry) }, "has no type"},
		"entry without position": {func(e *encoder) { e.write(entry) }, "has no position"},
		"gap before an entry":    {func(e *encoder) { e.record(kindPosition, 7, 1); e.write(entry) }, "entry 7 does not follow"},
		"entry at the base":      {func(e *encoder) { e.record(kindPosition, 2, 1); e.write(entry) }, "entry 2 does not follow"},
		"base moves back":        {func(e *encoder) { e.record(kindBase, 1, 1, 1, 5) }, "should end at entry 5"},
		"base after the end":     {func(e *encoder) { e.record(kindBase, 6, 1, 1, 5) }, "should end at entry 5"},
		"base with another end":  {func(e *encoder) { e.record(kindBase, 2, 1, 1, 6) }, "should end at entry 6"},
	} {
		t.Run(name, func(t *testing.T) {
			fs := &vfs.Mem{}
			l := mustOpen(t, fs, smallSegments)
			must(t, l.Append(Batch{Reset: true, Snapshot: Position{Index: 2, Term: 1}, Entries: entries(3, 6, 1, 10)}))
			must(t, l.beginWrite(0, 0))
			c.fill(&l.encoder)
			must(t, l.commitWrite())
			must(t, l.Close())
			_, err := Verify(fs, "wal")
			wantReason(t, err, c.reason)
			if last := wantDamage(t, fs, l.current.path); last != 5 {
				t.Errorf("the log ends with entry %d, want 5", last)
			}
		})
	}
}

// resealSector changes a written sector of seg, and gives it a valid checksum.
func resealSector(t *testing.T, seg *segment, number int64, edit func(sector []byte)) {
	t.Helper()
	sector := make([]byte, sectorSize)
	_, err := seg.file.ReadAt(sector, number*sectorSize)
	must(t, err)
	seq := uint64(sector[payloadSize+4]) // its lowest byte is enough for the short logs of the tests
	edit(sector)
	sealSector(sector, sectorPlace{key: writeKey(seg.header.key, seq), seq: seq, number: number}, sector[sectorSize-1])
	_, err = seg.file.WriteAt(sector, number*sectorSize)
	must(t, err)
}

func TestSectorTypesMustMatchTheWrite(t *testing.T) {
	for _, c := range []struct {
		sector int64
		typ    byte
		reason string
	}{
		{1, sectorMiddle, "not the first one"},
		{1, sectorOnly, "extends past the last sector"},
		{2, sectorFirst, "belongs to a new write"},
		{3, sectorMiddle, "ends before its last sector"},
	} {
		t.Run(c.reason, func(t *testing.T) {
			fs := &vfs.Mem{}
			l := mustOpen(t, fs, smallSegments)
			defer l.Close()
			appendEach(t, l, 1, 2*payloadSize) // three sectors
			resealSector(t, l.current, c.sector, func(sector []byte) { sector[sectorSize-1] = c.typ })
			_, err := Verify(fs, "wal")
			wantReason(t, err, c.reason)
		})
	}
}

// failReads makes each read fail that includes the given sector of a file.
func failReads(fs *vfs.Mem, file string, sector int64, cause error) {
	at := sector * sectorSize
	fs.Hook = func(op vfs.Op) error {
		if op.Kind == vfs.OpRead && op.Name == file && op.Off <= at && at < op.Off+op.Len {
			return cause
		}
		return nil
	}
}

func TestBadSectorIsDamageAtItsPosition(t *testing.T) {
	fs, file := stoppedLog(t, smallSegments, false, 5, 100)
	failReads(fs, file, 4, syscall.EIO)
	r, err := Verify(fs, "wal")
	damage, ok := errors.AsType[*CorruptError](err)
	if !ok || damage.Offset != 4*sectorSize || r.Last != 3 {
		t.Errorf("Verify returned the last entry %d and %v, want 3 and damage in sector 4", r.Last, err)
	}
}

// Damage would make the member discard its data, and a shorter log would lose entries.
func TestOtherReadErrorIsNeitherDamageNorTheEnd(t *testing.T) {
	fs, file := stoppedLog(t, smallSegments, false, 5, 100)
	l := mustOpen(t, fs, smallSegments)
	defer l.Close()
	failReads(fs, file, 4, syscall.ENOMEM)
	_, verifyErr := Verify(fs, "wal")
	_, readErr := l.Entries(1, 6, 1<<20)
	_, salvageErr := EntriesAfter(fs, "wal", Position{})
	_, truncateErr := TruncateDamaged(fs, "wal")
	checkErr := l.Check("wal", io.Discard)
	for name, err := range map[string]error{
		"Verify": verifyErr, "Entries": readErr, "EntriesAfter": salvageErr, "TruncateDamaged": truncateErr, "Check": checkErr,
	} {
		if !errors.Is(err, syscall.ENOMEM) || isDamage(err) {
			t.Errorf("%s returned %v, want the error of the read", name, err)
		}
	}
}
