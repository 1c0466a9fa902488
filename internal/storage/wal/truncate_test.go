package wal

import (
	"errors"
	"testing"

	"github.com/concord-kv/concord/internal/storage/vfs"
)

// TestTruncateDamaged damages each sector of a log in turn. The log must then end with
// a write before the damage. The later the damage, the more writes must remain.
func TestTruncateDamaged(t *testing.T) {
	o := Options{SegmentSize: 4 << 10, Synchronous: true}
	fs := &vfs.Mem{}
	l := mustOpen(t, fs, o)
	states := []model{{}}
	for last := uint64(0); last < 60; last = l.LastIndex() {
		m := states[len(states)-1]
		b := Batch{State: State{Term: 1 + last/20, Vote: 3, Commit: last}, Entries: entries(last+1, last+4, 1+last/20, int(last)*11)}
		must(t, l.Append(b))
		states = append(states, m.after(b))
	}
	must(t, l.Close())
	files := readFiles(t, fs)
	info, err := Verify(loadFiles(t, files), "wal")
	must(t, err)
	if len(info.Segments) < 4 {
		t.Fatalf("the log has %d segments, want at least 4", len(info.Segments))
	}
	kept := 0
	for _, seg := range info.Segments {
		for off := int64(0); off < seg.Used; off += sectorSize {
			fs := loadFiles(t, files)
			must(t, fs.Flip(seg.File, off+off/sectorSize%sectorSize, 1))
			_, want := Verify(fs, "wal")
			damage, err := TruncateDamaged(fs, "wal")
			if err != nil || damage == nil || damage.Error() != want.Error() {
				t.Fatalf("%s at byte %d: TruncateDamaged returned %v, %v; want %v", seg.File, off, damage, err, want)
			}
			k, err := countWrites(fs, o, states)
			if err != nil || k < kept {
				t.Fatalf("%s at byte %d: %d writes remain, error %v; want at least %d", seg.File, off, k, err, kept)
			}
			kept = k
		}
	}
	if kept != len(states)-2 {
		t.Errorf("%d of %d writes remain after damage in the last one, want all but one", kept, len(states)-1)
	}
	if damage, err := TruncateDamaged(loadFiles(t, files), "wal"); damage != nil || err != nil {
		t.Errorf("intact log: TruncateDamaged returned %v, %v", damage, err)
	}
}

// countWrites returns the number of writes in the log. It also checks that the log
// accepts a new write.
func countWrites(fs vfs.FS, o Options, states []model) (int, error) {
	l, err := Open(fs, "wal", o)
	if err != nil {
		return 0, err
	}
	defer l.Close()
	for i := range states {
		if states[i].compare(l, false) == nil {
			b := Batch{Entries: entries(l.LastIndex()+1, l.LastIndex()+2, 99, 10)}
			after := states[i].after(b)
			return i, errors.Join(l.Append(b), after.compare(l, false))
		}
	}
	return 0, errors.New("the content of the log matches no previous state")
}

// TestTruncateWithMissingSegment removes each segment in turn.
func TestTruncateWithMissingSegment(t *testing.T) {
	o := Options{SegmentSize: 16 << 10, Synchronous: true}
	files, _, _ := buildLog(t, o, 700)
	info, err := Verify(loadFiles(t, files), "wal")
	must(t, err)
	for _, seg := range info.Segments {
		fs := loadFiles(t, files)
		must(t, fs.Remove(seg.File))
		_, want := Verify(fs, "wal")
		damage, err := TruncateDamaged(fs, "wal")
		if err != nil || (damage == nil) != (want == nil) {
			t.Fatalf("without %s: TruncateDamaged returned %v, %v; Verify returned %v", seg.File, damage, err, want)
		}
		l, err := Open(fs, "wal", o)
		if err != nil {
			t.Fatalf("without %s: %v", seg.File, err)
		}
		must(t, l.Close())
	}
}
