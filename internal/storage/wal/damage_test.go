package wal

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/test/harness/need"
)

// buildLog creates a log of about 24 KiB in several segments. It returns the files, and
// the expected content before and after the last write. The files do not include the end record.
func buildLog(t testing.TB, o Options, lastSize int) (files map[string][]byte, before, after model) {
	t.Helper()
	fs := &vfs.Mem{}
	l := mustOpen(t, fs, o)
	rng := rand.New(rand.NewPCG(1, 2))
	var m model
	write := func(b Batch) {
		must(t, l.Append(b))
		before, m = m, m.after(b)
	}
	for l.Size() < 24<<10 {
		last := m.last()
		n := uint64(rng.IntN(8))
		b := Batch{State: State{Term: 1 + last/50, Vote: 3, Commit: last}, Entries: entries(last+1, last+1+n, 1+last/50, rng.IntN(900))}
		if last > 20 && rng.IntN(4) == 0 {
			b.Entries = entries(last-2, last+3, 2+last/50, 300)
		}
		if rng.IntN(5) == 0 {
			b.Snapshot = Position{Index: last / 2, Term: 0}
			if term, err := l.Term(last / 2); err == nil {
				b.Snapshot.Term = term
			}
		}
		write(b)
	}
	write(Batch{Entries: entries(m.last()+1, m.last()+4, 99, lastSize)})
	must(t, l.Close())
	return readFiles(t, fs), before, m
}

func readFiles(t testing.TB, fs *vfs.Mem) map[string][]byte {
	files := make(map[string][]byte)
	for _, name := range walFiles(t, fs) {
		b, err := fs.ReadFile(name)
		must(t, err)
		files[name] = b
	}
	return files
}

func loadFiles(t testing.TB, files map[string][]byte) *vfs.Mem {
	fs := &vfs.Mem{}
	must(t, fs.MkdirAll("wal"))
	for name, b := range files {
		must(t, fs.WriteFile(name, b))
	}
	return fs
}

// TestFlippedBitIsDetected flips one bit of each byte of the log, and sometimes all
// bits. Verify must report the damage, unless the byte is unused.
func TestFlippedBitIsDetected(t *testing.T) {
	need.Long(t)
	t.Parallel()
	files, _, _ := buildLog(t, smallSegments, 700)
	fs := loadFiles(t, files)
	rep, err := Verify(fs, "wal")
	must(t, err)
	flips := 0
	for _, info := range rep.Segments {
		end := max(info.Used, sectorSize)
		for off, step := int64(0), int64(1); off < info.Size; off += step {
			if off >= end {
				step = 61 // unwritten sectors
			}
			masks, count := [...]byte{1 << (off * 5 % 8), 0xff}, 1
			if off%7 == 0 {
				count = 2
			}
			for _, mask := range masks[:count] {
				flips++
				must(t, fs.Flip(info.File, off, mask))
				if err := checkFlip(fs, info.File, off, off < end); err != nil {
					t.Fatalf("%s: byte %d (%d bytes used) with mask %x: %v", info.File, off, info.Used, mask, err)
				}
				must(t, fs.Flip(info.File, off, mask))
			}
		}
	}
	t.Logf("%d flips in %d segments", flips, len(rep.Segments))
}

func checkFlip(fs *vfs.Mem, file string, off int64, used bool) error {
	_, err := Verify(fs, "wal")
	var c *CorruptError
	if used {
		if !errors.As(err, &c) {
			return fmt.Errorf("Verify did not report the damage, error: %v", err)
		}
		if c.File != file || off < c.Offset || off >= c.Offset+sectorSize {
			return fmt.Errorf("Verify reported the damage at a wrong position: %v", err)
		}
		return nil
	}
	if err != nil && !errors.As(err, &c) {
		return err
	}
	return nil
}

// TestFlippedBitInOpenLog flips bits while the log is open. Entries must never return
// wrong data.
func TestFlippedBitInOpenLog(t *testing.T) {
	t.Parallel()
	files, _, m := buildLog(t, smallSegments, 700)
	fs := loadFiles(t, files)
	l := mustOpen(t, fs, smallSegments)
	defer l.Close()
	detected := 0
	for _, seg := range l.segments {
		for off := int64(sectorSize); off < seg.used.Load()*sectorSize; off += 7 {
			must(t, fs.Flip(seg.path, off, 1<<(off%8)))
			err := m.compare(l, false)
			var c *CorruptError
			switch {
			case errors.As(err, &c):
				detected++
			case err != nil:
				t.Fatalf("%s: byte %d: %v", seg.path, off, err)
			}
			must(t, fs.Flip(seg.path, off, 1<<(off%8)))
		}
	}
	if detected == 0 {
		t.Fatal("no read detected any damage")
	}
}

// lastWrite returns the file and the byte range of the last write.
func lastWrite(t testing.TB, files map[string][]byte) (file string, lo, hi int64) {
	f, err := scanDir(loadFiles(t, files), "wal", 0)
	must(t, err)
	defer f.close()
	seg := f.segments[f.lastUsed]
	return seg.path, f.lastWriteStart * sectorSize, seg.used.Load() * sectorSize
}

// TestTornTail damages the last write as a crash does: it clears the bytes from each
// position on, and it removes each combination of up to ten sectors. Open
// must recover all earlier writes, with or without the last one, and the log must be
// usable.
func TestTornTail(t *testing.T) {
	t.Parallel()
	for _, size := range []int{0, 100, 700} {
		files, before, after := buildLog(t, smallSegments, size)
		file, lo, hi := lastWrite(t, files)
		whole := files[file]
		tries := 0
		try := func(what string, b []byte) {
			t.Helper()
			tries++
			files[file] = b
			if err := checkTornStart(loadFiles(t, files), [2]model{before, after}, string(b) == string(whole), tries%16 == 0); err != nil {
				t.Fatalf("last entries of %d bytes, %s: %v", size, what, err)
			}
		}
		for cut := lo; cut <= hi; cut++ {
			if fromEdge := (cut + 8) % sectorSize; fromEdge > 16 && cut%11 != 0 {
				continue // most positions inside a sector are equivalent
			}
			b := append([]byte(nil), whole...)
			clear(b[cut:hi])
			try(fmt.Sprintf("zeros from byte %d of the write on", cut-lo), b)
		}
		n := (hi - lo) / sectorSize
		for set := range int64(1) << min(n, 10) {
			b := append([]byte(nil), whole...)
			for k := range n {
				if set>>k&1 == 1 {
					clear(b[lo+k*sectorSize:][:sectorSize])
				}
			}
			try(fmt.Sprintf("sectors %b of %d lost", set, n), b)
		}
	}
}

func checkTornStart(fs *vfs.Mem, may [2]model, whole, goOn bool) error {
	before, after := &may[0], &may[1]
	l, err := Open(fs, "wal", smallSegments)
	if err != nil {
		return err
	}
	defer l.Close()
	if err := after.compare(l, true); err == nil {
		return nil
	} else if whole {
		return err
	}
	if err := before.compare(l, true); err != nil {
		return err
	}
	m := *before
	for i := 0; goOn && i < 5; i++ { // remains of the incomplete write must not affect later writes
		b := Batch{Entries: entries(m.last()+1, m.last()+2, 100, 450)}
		if err := l.Append(b); err != nil {
			return err
		}
		m = m.after(b)
		fs.Kill()
		if l, err = Open(fs, "wal", smallSegments); err != nil {
			return fmt.Errorf("open the log again: %w", err)
		}
		defer l.Close()
		if err := m.compare(l, true); err != nil {
			return err
		}
	}
	return nil
}

// TestFlippedBitInZeroPayload checks that a flipped bit is also detected in sectors
// whose payload consists of zeros.
func TestFlippedBitInZeroPayload(t *testing.T) {
	fs := &vfs.Mem{}
	l := mustOpen(t, fs, smallSegments)
	must(t, l.Append(Batch{Entries: []Entry{{Index: 1, Term: 1, Data: make([]byte, 4000)}}}))
	must(t, l.Close())
	file := walFiles(t, fs)[0]
	for off := int64(sectorSize); off < 10*sectorSize; off++ {
		must(t, fs.Flip(file, off, 0x10))
		var c *CorruptError
		if _, err := Open(fs, "wal", smallSegments); !errors.As(err, &c) {
			t.Fatalf("byte %d: Open returned %v, want a CorruptError", off, err)
		}
		must(t, fs.Flip(file, off, 0x10))
	}
}

// TestLostSectors overwrites random sectors with zeros, but not only sectors of the
// last write. Open must report damage, not an incomplete write.
func TestLostSectors(t *testing.T) {
	need.Long(t)
	t.Parallel()
	files, _, _ := buildLog(t, smallSegments, 700)
	last, lo, _ := lastWrite(t, files)
	rng := rand.New(rand.NewPCG(3, 4))
	for range 3000 {
		fs := loadFiles(t, files)
		rep, err := Verify(fs, "wal")
		must(t, err)
		info := rep.Segments[rng.IntN(len(rep.Segments))]
		end := info.Used / sectorSize
		if info.File == last {
			end = lo / sectorSize
		}
		if end < 2 {
			continue
		}
		from := 1 + rng.Int64N(end-1)
		to := min(from+1+rng.Int64N(8), info.Used/sectorSize)
		b := append([]byte(nil), files[info.File]...)
		clear(b[from*sectorSize : to*sectorSize])
		must(t, fs.WriteFile(info.File, b))
		var c *CorruptError
		if _, err := Open(fs, "wal", smallSegments); !errors.As(err, &c) {
			if info.File == last && to*sectorSize > lo {
				continue // includes sectors of the last write: indistinguishable from an interrupted write
			}
			t.Fatalf("sectors %d to %d of %s lost (%d used): Open returned %v, want a CorruptError", from, to, info.File, end, err)
		}
	}
}

func TestLostSegments(t *testing.T) {
	files, _, _ := buildLog(t, smallSegments, 700)
	last, _, _ := lastWrite(t, files)
	for name := range files {
		fs := loadFiles(t, files)
		must(t, fs.Remove(name))
		_, err := Open(fs, "wal", smallSegments)
		var c *CorruptError
		if name <= last && !errors.As(err, &c) {
			t.Errorf("without %s: Open returned %v, want a CorruptError", name, err)
		} else if name <= last && !strings.Contains(c.Reason, "lost") {
			t.Errorf("without %s: the error is %v, want a lost segment", name, err)
		}
	}
}

// TestForeignSegment replaces a segment by one of a different log, and by the previous
// segment of the same log.
func TestForeignSegment(t *testing.T) {
	files, _, _ := buildLog(t, smallSegments, 700)
	others, _, _ := buildLog(t, smallSegments, 700)
	var names []string
	fs := loadFiles(t, files)
	names = walFiles(t, fs)
	for i, name := range names {
		fs := loadFiles(t, files)
		must(t, fs.WriteFile(name, others[name]))
		var c *CorruptError
		if _, err := Open(fs, "wal", smallSegments); !errors.As(err, &c) {
			t.Errorf("%s of a different log: Open returned %v, want a CorruptError", name, err)
		}
		if i > 0 {
			fs = loadFiles(t, files)
			must(t, fs.WriteFile(name, files[names[i-1]]))
			if _, err := Open(fs, "wal", smallSegments); !errors.As(err, &c) {
				t.Errorf("%s renamed to %s: Open returned %v, want a CorruptError", names[i-1], name, err)
			}
		}
	}
}

func TestNewerFormat(t *testing.T) {
	files, _, _ := buildLog(t, smallSegments, 700)
	fs := loadFiles(t, files)
	name := walFiles(t, fs)[1]
	b := files[name]
	b[12]++
	sealSector(b[:sectorSize], sectorPlace{}, sectorHeader)
	must(t, fs.WriteFile(name, b))
	_, err := Open(fs, "wal", smallSegments)
	if !errors.Is(err, ErrFormat) || !strings.Contains(err.Error(), "format 2") || !strings.Contains(err.Error(), name) {
		t.Fatalf("Open returned %v, want ErrFormat with the format version and the file name", err)
	}
}

// TestSectorsOfTwoWritesMixed combines valid sectors of two versions of a write. Both
// versions have the same file, position and write number, as after a write that was
// interrupted and repeated. Only the chain can detect this.
func TestSectorsOfTwoWritesMixed(t *testing.T) {
	version := func(term uint64) []byte {
		var e encoder
		e.begin(newSegment(header{key: 1}, "", nil, 1<<20), 1, 0)
		from := e.filled
		e.entries([]Entry{{Index: 1, Term: 1, Data: data(1, term, 400)}, {Index: 2, Term: 1, Data: data(2, term, 1500)}}, 0)
		// The encoder's buffer also contains the sector trailers.
		var records []byte
		for at := 0; at <= e.bufOffset; at += sectorSize {
			records = append(records, e.buf[at:at+payloadSize]...)
		}
		return buildSegment(t, records[from:e.bufOffset/sectorSize*payloadSize+e.filled], nil, nil)
	}
	a, b := version(1), version(2)
	if len(a) != len(b) {
		t.Fatal("the two versions have different lengths")
	}
	// The file contains the header, the first write and a second write of one sector.
	// Test it with and without the second write.
	for sectors := len(a) / sectorSize; sectors >= len(a)/sectorSize-1; sectors-- {
		for lo := 1; lo < sectors; lo++ {
			for hi := lo + 1; hi <= sectors; hi++ {
				file := append([]byte(nil), a[:sectors*sectorSize]...)
				copy(file[lo*sectorSize:hi*sectorSize], b[lo*sectorSize:])
				file = append(file, make([]byte, minSegmentSize)...)
				_, err := Verify(loadFiles(t, map[string][]byte{segmentPath("wal", 1): file}), "wal")
				if lo == 1 && hi == sectors { // the file is that of the other version
					if err != nil {
						t.Errorf("the complete other version: Verify returned %v", err)
					}
				} else if _, ok := errors.AsType[*CorruptError](err); !ok {
					t.Errorf("sectors %d to %d of the other version: Verify returned %v, want a CorruptError", lo, hi, err)
				}
			}
		}
	}
}

// The checksum of the sector is valid, so only the commit record shows the damage.
func TestCommitRecordMustMatchItsWrite(t *testing.T) {
	for name, c := range map[string]struct {
		sectors, chainError uint64
		damaged             bool
	}{
		"correct":      {sectors: 1},
		"wrong length": {sectors: 2, damaged: true},
		"wrong chain":  {sectors: 1, chainError: 1, damaged: true},
	} {
		t.Run(name, func(t *testing.T) {
			fs := &vfs.Mem{}
			l := mustOpen(t, fs, smallSegments)
			appendEach(t, l, 3, 100)
			must(t, l.beginWrite(0, 0))
			l.encoder.record(kindCommit, c.sectors, l.encoder.chain^c.chainError) // a reader stops here
			must(t, l.commitWrite())
			must(t, l.Close())
			if c.damaged {
				wantDamage(t, fs, l.current.path)
			} else {
				wantIntact(t, fs, 3)
			}
		})
	}
}
