package wal

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"

	"github.com/concord-kv/concord/internal/storage/vfs"
)

const maxScanBuffer = 1 << 20

func (f *recovery) newBuffer() []byte {
	size := int64(sectorSize)
	for _, seg := range f.segments {
		size = max(size, seg.size)
	}
	return make([]byte, min(size, maxScanBuffer))
}

// recovery is the result of scanning a log directory. The scan does not change any file.
type recovery struct {
	fs        vfs.FS
	dir       string
	leftovers []string   // obsolete files after a crash or a truncation
	segments  []*segment // first the segments in use, then the prepared ones
	lastUsed  int        // index of the last segment in use; -1 if there is none
	index     entryIndex
	seq       uint64 // number of the last complete write
	chain     uint64 // chain after the last complete write; valid if chainKnown
	// chainKnown is set after the first write was read.
	chainKnown bool
	// lastWriteStart is the first sector of the last complete write, in segments[lastUsed].
	lastWriteStart int64
	// The field torn is true if an incomplete write left sectors on disk. lastTouched is the index
	// of the last segment with such sectors. If there are none, lastTouched equals lastUsed.
	torn        bool
	lastTouched int
	hasReserve  bool
	hasEndFile  bool
	gap         string // position of the first unwritten sector, for error messages
}

// scanDir reads the log in dir. flag is os.O_RDWR or os.O_RDONLY. After an error, the
// result describes the part that was read. The caller must always close the result.
func scanDir(fsys vfs.FS, dir string, flag int) (*recovery, error) {
	f := &recovery{fs: fsys, dir: dir, lastUsed: -1, lastTouched: -1}
	f.index.oldestSegment = 1
	f.index.lowestFound = 1
	record, err := readEndRecord(fsys, dir) // first, so that it is also a lower bound while a member writes
	if err != nil {
		return f, err
	}
	numbers, err := f.listSegments()
	if err != nil {
		return f, err
	}
	if len(numbers) == 0 && f.hasEndFile {
		return f, &CorruptError{File: filepath.Join(dir, endName), Reason: "all segments of the log are lost"}
	}
	for _, n := range numbers {
		seg, err := openSegment(fsys, segmentPath(dir, n), flag)
		if err != nil {
			return f, err
		}
		f.segments = append(f.segments, seg)
		if seg.header.number != n {
			reason := fmt.Sprintf("the file contains segment %d, but its name is that of segment %d", seg.header.number, n)
			return f, &CorruptError{File: seg.path, Reason: reason}
		}
		if seg.header.log != f.segments[0].header.log {
			return f, &CorruptError{File: seg.path, Reason: "the segment belongs to a different log than the previous segment"}
		}
	}
	if len(f.segments) == 0 {
		return f, nil
	}
	if err := f.readWrites(f.newBuffer()); err != nil {
		return f, err
	}
	if err := f.checkComplete(); err != nil {
		return f, err
	}
	return f, f.checkEnd(record)
}

// listSegments returns the numbers of the segments in ascending order. If there is a gap in the
// numbers, it returns only those after the last gap, and adds the older segments to f.leftovers.
// checkComplete later verifies that the log does not need these segments.
func (f *recovery) listSegments() ([]uint64, error) {
	names, err := f.fs.ReadDir(f.dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("list log directory: %w", err)
	}
	var numbers []uint64
	for _, name := range names {
		ext := filepath.Ext(name)
		n, ok := parseSegmentName(name)
		switch {
		case ok:
			numbers = append(numbers, n)
		case ext == tempSuffix || ext == freeSuffix:
			f.leftovers = append(f.leftovers, filepath.Join(f.dir, name))
		case name == reserveName:
			f.hasReserve = true
		case name == endName:
			f.hasEndFile = true
		}
	}
	slices.Sort(numbers)
	k := len(numbers) - 1
	for k > 0 && numbers[k-1]+1 == numbers[k] {
		k--
	}
	for _, n := range numbers[:max(k, 0)] {
		f.leftovers = append(f.leftovers, segmentPath(f.dir, n))
	}
	return numbers[max(k, 0):], nil
}

// readWrites reads all complete writes of the log. At most one incomplete write may follow them;
// any other data is an error.
func (f *recovery) readWrites(buf []byte) error {
	f.lastUsed = 0
	if err := f.readFirstWrite(buf); err != nil {
		return err
	}
	for i, seg := range f.segments {
		if err := f.readSegment(seg, buf); err != nil {
			return f.addGap(err)
		}
		if seg.used.Load() > 1 {
			f.lastUsed = i
		}
	}
	f.lastTouched = f.lastUsed
	return f.checkTail(buf)
}

// readFirstWrite reads the first write of the oldest segment, to get the write number and the entry
// index at which the log starts. It skips segments that contain only an incomplete write.
// checkComplete later verifies that the log does not need these segments.
func (f *recovery) readFirstWrite(buf []byte) error {
	if f.segments[0].header.number == 1 {
		f.chainKnown = true
		return nil
	}
	s := newScanner(f.segments[0], buf)
	sector, err := s.sectors.sector(1)
	for ; err == nil && sector[sectorSize-1] == sectorUnwritten; sector, err = s.sectors.sector(1) {
		if len(f.segments) == 1 {
			return f.missingSegment("the next segment does not start with a complete sector")
		}
		if err := f.dropFirstSegment(); err != nil {
			return err
		}
		s = newScanner(f.segments[0], buf)
	}
	if err != nil {
		return err
	}
	seq := binary.LittleEndian.Uint64(sector[recordHeaderSize:])
	if err := s.startWrite(seq, 1); err != nil {
		return err
	}
	if _, err := s.nextRecord(); err != nil { // begin record
		return err
	}
	r, err := s.nextRecord()
	if err != nil {
		return err
	}
	if r.kind != kindBase {
		return f.missingSegment("the next segment does not start with a base record")
	}
	f.seq = seq - 1
	f.index.base = Position{r.numbers[0], r.numbers[1]}
	f.index.last, f.index.lowestFound = r.numbers[3], r.numbers[3]+1
	return nil
}

// readSegment reads the writes of one segment.
func (f *recovery) readSegment(seg *segment, buf []byte) error {
	s := newScanner(seg, buf)
	s.chain = f.chain
	var ops []op
	for number := int64(1); ; number = s.sector + 1 {
		if number == seg.sectors() {
			return nil
		}
		err := s.startWrite(f.seq+1, number)
		if err == nil {
			ops, err = s.readWrite(&f.index, ops[:0], f.chainKnown)
		}
		if err == errUnwritten {
			f.gap = fmt.Sprintf("byte %d of %s", s.sector*sectorSize, filepath.Base(seg.path))
			return nil
		}
		if err != nil {
			return err
		}
		f.index.apply(ops)
		f.chainKnown = true
		f.seq, f.chain = f.seq+1, s.chain
		f.lastWriteStart = number
		seg.used.Store(s.sector + 1)
	}
}

// checkTail returns an error if a sector after the last complete write contains data,
// unless the data belongs to a write that a crash interrupted. doc.go gives the reasons.
func (f *recovery) checkTail(buf []byte) error {
	for i := f.lastUsed; i < len(f.segments); i++ {
		seg := f.segments[i]
		s := newScanner(seg, buf)
		s.seq = f.seq + 1
		s.key = writeKey(seg.header.key, s.seq)
		for n := seg.used.Load(); n < seg.sectors(); n++ {
			if zero, err := s.sectors.countZeros(n); err != nil {
				return err
			} else if zero > 0 {
				n += zero - 1
				continue
			}
			f.torn, f.lastTouched = true, i
			if err := s.loadSector(n); err != nil && err != errUnwritten {
				return f.addGap(err)
			}
		}
	}
	return nil
}

// addGap adds the position of the first unwritten sector to err, if err is a CorruptError. The
// damage may have started at that sector, before the position that err reports.
func (f *recovery) addGap(err error) error {
	var c *CorruptError
	if f.gap != "" && errors.As(err, &c) {
		c.Reason += "; the first unwritten sector before it is at " + f.gap
	}
	return err
}

// checkComplete returns an error if a segment or entry that the log needs is missing. It moves
// obsolete segments from f.segments to f.leftovers.
func (f *recovery) checkComplete() error {
	x := &f.index
	if f.segments[0].header.number > x.oldestSegment || x.first() < x.lowestFound {
		return f.missingSegment(fmt.Sprintf("the log needs segments from %d on and entries from %d on", x.oldestSegment, x.first()))
	}
	for f.segments[0].header.number < x.oldestSegment && f.lastUsed > 0 {
		if err := f.dropFirstSegment(); err != nil {
			return err
		}
		f.lastUsed--
		f.lastTouched--
	}
	return nil
}

// missingSegment returns a CorruptError for the missing predecessor of the oldest segment.
func (f *recovery) missingSegment(why string) error {
	return &CorruptError{File: segmentPath(f.dir, f.segments[0].header.number-1), Reason: "the segment is lost: " + why}
}

func (f *recovery) dropFirstSegment() error {
	f.leftovers = append(f.leftovers, f.segments[0].path)
	_, err := f.segments[0].release()
	f.segments = f.segments[1:]
	return err
}

func (f *recovery) close() error {
	var err error
	for _, s := range f.segments {
		_, e := s.release()
		err = errors.Join(err, e)
	}
	return err
}

// countZeros returns the number of consecutive zero sectors in the buffer, starting at
// the sector with the given number.
func (w *sectorReader) countZeros(number int64) (int64, error) {
	if _, err := w.sector(number); err != nil {
		return 0, err
	}
	rest := w.buf[number*sectorSize-w.off : w.n]
	n := int64(0)
	for len(rest) > 0 && allZero(rest[:sectorSize]) {
		rest = rest[sectorSize:]
		n++
	}
	return n, nil
}

func allZero(b []byte) bool {
	for ; len(b) >= 32; b = b[32:] {
		le := binary.LittleEndian
		if le.Uint64(b)|le.Uint64(b[8:])|le.Uint64(b[16:])|le.Uint64(b[24:]) != 0 {
			return false
		}
	}
	for _, c := range b {
		if c != 0 {
			return false
		}
	}
	return true
}
