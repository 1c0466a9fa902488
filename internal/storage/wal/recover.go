package wal

import (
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
	// torn is true if an incomplete write has left sectors on disk.
	torn bool
	// segments[lastTouched] is the last segment that an incomplete write has reached. Without such
	// a write, lastTouched equals lastUsed.
	lastTouched int
	hasReserve  bool   // the reserve file exists
	hasEndFile  bool   // the file of the end record exists; its content can be invalid
	gap         string // position of the first unwritten sector, for error messages
}

// scanDir reads the log in dir. flag is os.O_RDWR or os.O_RDONLY. After an error, the
// result describes the part that was read. The caller must always close the result.
func scanDir(fsys vfs.FS, dir string, flag int) (*recovery, error) {
	f := &recovery{fs: fsys, dir: dir, lastUsed: -1, lastTouched: -1}
	f.index.oldestSegment = 1
	f.index.lowestFound = 1
	// The file "end" records how far the log reaches. Read it before scanning the segments, because
	// a running member may append meanwhile. If it were read afterwards, it could name a write that
	// the scan has not seen.
	record, err := readEndRecord(fsys, dir)
	if err != nil {
		return f, err
	}
	numbers, err := f.listSegments()
	if err != nil {
		return f, err
	}
	// If the file "end" exists but no segment does, the segments were lost. A crash cannot cause
	// this, because Open creates the first segment before that file.
	if len(numbers) == 0 && f.hasEndFile {
		return f, &CorruptError{File: filepath.Join(dir, endName), Reason: "all segments of the log are lost"}
	}
	if err := f.openSegments(numbers, flag); err != nil {
		return f, err
	}
	if len(f.segments) == 0 {
		return f, nil // a new log
	}
	if err := f.readWrites(f.newBuffer()); err != nil {
		return f, err
	}
	if err := f.checkComplete(); err != nil {
		return f, err
	}
	return f, f.checkEnd(record)
}

func (f *recovery) openSegments(numbers []uint64, flag int) error {
	for _, n := range numbers {
		seg, err := openSegment(f.fs, segmentPath(f.dir, n), flag)
		if err != nil {
			return err
		}
		f.segments = append(f.segments, seg)
		if seg.header.number != n {
			reason := fmt.Sprintf("the file contains segment %d, but its name is that of segment %d", seg.header.number, n)
			return &CorruptError{File: seg.path, Reason: reason}
		}
		if seg.header.log != f.segments[0].header.log {
			return &CorruptError{File: seg.path, Reason: "the segment belongs to a different log than the previous segment"}
		}
	}
	return nil
}

// listSegments returns the numbers of the log's segments, consecutive and in ascending order. It
// adds unneeded files to f.leftovers.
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
	// Use only the newest segments with consecutive numbers: of 2, 5 and 6, use 5 and 6. A gap does
	// not prove damage, because a deleted old segment can reappear after a power failure.
	afterGap := max(len(numbers)-1, 0)
	for afterGap > 0 && numbers[afterGap-1]+1 == numbers[afterGap] {
		afterGap--
	}
	// Treat the segments before a missing segment number as leftovers. checkComplete later verifies
	// that the log does not need them.
	for _, n := range numbers[:afterGap] {
		f.leftovers = append(f.leftovers, segmentPath(f.dir, n))
	}
	return numbers[afterGap:], nil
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
		if seg.hasWrites() {
			f.lastUsed = i
		}
	}
	f.lastTouched = f.lastUsed
	return f.checkTail(buf)
}

// readFirstWrite finds out where the log starts: the sequence number of its first write, and its
// first entry index.
func (f *recovery) readFirstWrite(buf []byte) error {
	if f.segments[0].header.number == 1 {
		f.chainKnown = true // the log starts with write 1 and the chain 0
		return nil
	}
	var s *scanner
	var seq uint64
	for {
		s = newScanner(f.segments[0], buf)
		sector, err := s.sectors.sector(1)
		if err != nil {
			return err
		}
		if sector[sectorSize-1] != sectorUnwritten {
			seq = writeNumberIn(sector)
			break
		}
		if len(f.segments) == 1 {
			return f.missingSegment("the next segment does not start with a complete sector")
		}
		// Skip this segment, because it has no complete write. checkComplete later verifies that
		// the log does not need it.
		if err := f.dropFirstSegment(); err != nil {
			return err
		}
	}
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
	f.index.base = r.position()
	f.index.last = r.lastIndex()
	f.index.lowestFound = r.lastIndex() + 1 // the entries up to lastIndex are in older segments, which were not read
	return nil
}

// readSegment reads the writes of one segment, up to the first write that is missing or incomplete.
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
		f.seq++
		f.chain = s.chain
		f.lastWriteStart = number
		seg.used.Store(s.sector + 1)
	}
}

// checkTail makes sure that the apparent end of the log is not caused by damage.
//
// After the last complete write N, only zeros and parts of write N+1 may follow. A sector of write
// N+2 would prove that N+1 was once complete and acknowledged.
func (f *recovery) checkTail(buf []byte) error {
	for i := f.lastUsed; i < len(f.segments); i++ {
		seg := f.segments[i]
		s := newScanner(seg, buf)
		s.expectWrite(f.seq + 1)
		for n := seg.used.Load(); n < seg.sectors(); n++ {
			zeroSectors, err := s.sectors.countZeros(n)
			if err != nil {
				return err
			}
			if zeroSectors > 0 {
				n += zeroSectors - 1
				continue
			}
			f.torn = true
			f.lastTouched = i
			if err := s.loadSector(n); err != nil && err != errUnwritten {
				return f.addGap(err)
			}
		}
	}
	return nil
}

// addGap adds the position of the first unwritten sector (the gap) to a CorruptError. The damage
// may begin at that sector, before the place where it was detected.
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
	lacksSegments := f.segments[0].header.number > x.oldestSegment
	lacksEntries := x.first() < x.lowestFound
	if lacksSegments || lacksEntries {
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
	return releaseAll(nil, f.segments)
}
