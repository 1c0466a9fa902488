package wal

import (
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/concord-kv/concord/internal/storage/vfs"
)

// segment is an open segment file.
type segment struct {
	header header
	path   string
	file   vfs.File
	size   int64 // usable file size in bytes, a multiple of sectorSize

	// lastLocation is used only during recovery and by the goroutine that calls Append.
	lastLocation int64 // payload offset of the last entryLocation; -1 if there is none
	// The lowest and the highest entry index in the file. Only recovery sets these fields.
	lowest, highest uint64
	// suspect is true if the segment file, which is about to be removed, may be damaged or missing.
	// Such a file is never reused for a new segment.
	suspect bool

	// used is the number of sectors that contain data, including the header.
	used atomic.Int64
	// newestWrite is the number of the sector at which the newest write to this segment starts, or
	// 0 if there was no write since Open.
	newestWrite atomic.Int64
	// sampledWrite is the value that newestWrite had when [Log.Overwritten] last checked the
	// segment for lost writes. The next check starts at this sector.
	sampledWrite atomic.Int64
	// refs is the reference count of the file: one for the log and one for each active reader.
	refs atomic.Int32
}

func newSegment(head header, path string, file vfs.File, size int64) *segment {
	s := &segment{header: head, path: path, file: file, size: size / sectorSize * sectorSize, lastLocation: -1}
	s.used.Store(1)
	s.refs.Store(1)
	return s
}

func (s *segment) sectors() int64 { return s.size / sectorSize }

// hasWrites reports whether the segment contains a complete write after its header.
func (s *segment) hasWrites() bool { return s.used.Load() > 1 }

func (s *segment) addEntries(low, high uint64) {
	if s.lowest == 0 || low < s.lowest {
		s.lowest = low
	}
	s.highest = max(s.highest, high)
}

// release decrements refs. If refs is then 0, it closes the file and returns true.
func (s *segment) release() (last bool, err error) {
	remaining := s.refs.Add(-1)
	if remaining != 0 {
		return false, nil
	}
	return true, s.file.Close()
}

// releaseAll releases the segments. It returns err, joined with the errors of closing their files.
func releaseAll(err error, segments []*segment) error {
	for _, s := range segments {
		_, closeErr := s.release()
		err = errors.Join(err, closeErr)
	}
	return err
}

// openSegment opens a segment file and verifies its header.
func openSegment(fs vfs.FS, path string, flag int) (_ *segment, err error) {
	f, err := fs.OpenFile(path, flag)
	if err != nil {
		return nil, fmt.Errorf("open log segment: %w", err)
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, f.Close())
		}
	}()
	size, err := f.Size()
	if err != nil {
		return nil, fmt.Errorf("open log segment: %w", err)
	}
	if size > maxSegmentSize {
		return nil, &CorruptError{File: path, Reason: "the file is larger than the maximum segment size"}
	}
	reader := sectorReader{file: f, path: path, buf: make([]byte, sectorSize)}
	sector, err := reader.sector(0)
	if err != nil {
		return nil, err
	}
	head, err := decodeHeader(sector, path)
	if err != nil {
		return nil, err
	}
	return newSegment(head, path, f, size), nil
}
