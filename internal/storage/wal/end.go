package wal

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/concord-kv/concord/internal/storage/vfs"
)

const (
	endName  = "end"
	endMagic = "concord\x00end\x00"
)

// endRecord identifies a write that is known to be durable. If the log ends before this write, data
// was lost. The fields are stored on disk in this order.
type endRecord struct {
	Log     uint64 // log ID
	Seq     uint64 // write number; 0 for a log without writes
	Segment uint64 // number of the segment that contains the write
	Size    int64  // durable size of that segment in bytes
}

func (r endRecord) encode() []byte {
	sector := make([]byte, sectorSize)
	copy(sector, endMagic)
	binary.LittleEndian.PutUint32(sector[12:], version)
	_, _ = binary.Encode(sector[16:], binary.LittleEndian, r) // fails only if the buffer is too small
	sealSector(sector, sectorPlace{}, sectorHeader)
	return sector
}

// readEndRecord reads the file named "end", which says how far the log is known to be durable. It
// returns nil if the file is missing or invalid.
func readEndRecord(fsys vfs.FS, dir string) (_ *endRecord, err error) {
	path := filepath.Join(dir, endName)
	file, err := fsys.OpenFile(path, os.O_RDONLY)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read the end of the log: %w", err)
	}
	defer func() { err = errors.Join(err, file.Close()) }()
	reader := sectorReader{file: file, path: path, buf: make([]byte, sectorSize)}
	sector, err := reader.sector(0)
	if err != nil {
		return nil, err
	}
	le := binary.LittleEndian
	known := string(sector[:len(endMagic)]) == endMagic && le.Uint32(sector[12:]) == version
	if !known || !sectorValid(sector, sectorPlace{}) {
		return nil, nil
	}
	record := new(endRecord)
	_, err = binary.Decode(sector[16:], le, record)
	return record, err
}

// Exists reports whether dir contains a log, even a damaged one. Once Open has succeeded for dir,
// no crash can make the result false.
func Exists(fsys vfs.FS, dir string) (bool, error) {
	names, err := fsys.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return false, fmt.Errorf("list log directory: %w", err)
	}
	return slices.ContainsFunc(names, func(name string) bool {
		_, isSegment := parseSegmentName(name)
		return isSegment || name == endName
	}), nil
}

// checkEnd returns an error if writes are missing at the end of the log. Without this check, the
// member would silently forget votes and acknowledged entries.
func (f *recovery) checkEnd(record *endRecord) error {
	for _, seg := range f.segments[f.lastUsed:] {
		if err := f.checkLength(seg); err != nil {
			return err
		}
	}
	if record == nil {
		return nil
	}
	if record.Log != f.segments[0].header.log {
		return &CorruptError{File: filepath.Join(f.dir, endName), Reason: "the file belongs to a different log than the segments"}
	}
	i := slices.IndexFunc(f.segments, func(seg *segment) bool { return seg.header.number == record.Segment })
	if i >= 0 && f.segments[i].size < record.Size {
		return f.segments[i].shortened(fmt.Sprintf("it had %d bytes", record.Size))
	}
	if f.seq >= record.Seq {
		return nil
	}
	missing := fmt.Sprintf("the log ends with write %d, but write %d was stored", f.seq, record.Seq)
	if i < 0 {
		return &CorruptError{File: segmentPath(f.dir, record.Segment), Reason: "the segment is lost: " + missing}
	}
	return &CorruptError{File: f.segments[i].path, Offset: f.segments[i].used.Load() * sectorSize, Reason: missing}
}

// checkLength returns an error if a segment file was truncated. It must work without an
// [endRecord], because some Concord releases do not write one.
func (f *recovery) checkLength(seg *segment) error {
	length, err := seg.file.Size()
	if err != nil {
		return err
	}
	if length < minSegmentSize || length%sectorSize != 0 {
		return seg.shortened(fmt.Sprintf("no segment has %d bytes", length))
	}
	// Find out whether the segment's first write is incomplete or fills the whole file.
	used := seg.used.Load()
	hasNoCompleteWrite := used == 1
	filledByFirstWrite := used == seg.sectors() && f.lastWriteStart == 1
	// Skip the truncation check, which expects an unused sector at the end of the file. A very
	// large first write has to grow the file, so after a crash that sector can be missing even
	// without damage.
	if hasNoCompleteWrite || filledByFirstWrite {
		return nil
	}
	// An intact segment file ends with an unwritten sector. Read the last sector to see whether the
	// file was truncated.
	reader := sectorReader{file: seg.file, path: seg.path, buf: make([]byte, sectorSize)}
	last, err := reader.sector(seg.sectors() - 1)
	if err != nil {
		return err
	}
	if last[sectorSize-1] != sectorUnwritten {
		return seg.shortened("it does not end with an unwritten sector")
	}
	return nil
}

func (s *segment) shortened(evidence string) error {
	return &CorruptError{File: s.path, Offset: s.size, Reason: "the file was shortened: " + evidence}
}

// endAt returns an [endRecord] which states that the log contains at least the writes up to number
// seq. That write must already be durable in seg.
func endAt(seg *segment, seq uint64) endRecord {
	r := endRecord{Log: seg.header.log, Seq: seq, Segment: seg.header.number}
	if seq > 0 { // only the sync of a write makes the size of a grown segment durable
		r.Size = seg.size
	}
	return r
}

// recordEnd durably writes l.end to the file DIR/end. It does not report a full disk as an error,
// because the previous content of the file is still a valid lower bound for the end of the log.
func (l *Log) recordEnd() error {
	err := l.writeEndRecord()
	if err != nil && !vfs.IsNoSpace(err) {
		return fmt.Errorf("record the end of the log: %w", err)
	}
	return nil
}

// writeEndRecord saves l.end. It overwrites the previous [endRecord] in place, so the write needs
// no free disk space.
func (l *Log) writeEndRecord() error {
	if err := l.openEndFile(); err != nil && !vfs.IsNoSpace(err) {
		return err
	}
	if l.endFile == nil {
		return nil
	}
	if _, err := l.endFile.WriteAt(l.end.encode(), 0); err != nil {
		return err
	}
	if err := l.endFile.Sync(); err != nil {
		return err
	}
	l.recorded = l.end
	return nil
}

// openEndFile ensures that l.endFile is open. It is opened again if another program has deleted or
// replaced it.
func (l *Log) openEndFile() error {
	path := filepath.Join(l.dir, endName)
	if l.endFile != nil {
		if err := l.findFile(path, l.endFile); !lostName(err) {
			return err
		}
	}
	// Check that the current segment file is still in the directory. If it is not, the directory
	// may now hold a different log, which would look damaged if we saved this log's end position
	// there.
	err := l.findFile(l.current.path, l.current.file)
	if lostName(err) {
		return nil
	}
	if err != nil {
		return err
	}
	file, err := l.fs.OpenFile(path, os.O_RDWR|os.O_CREATE)
	if err != nil {
		return err
	}
	if err := l.fs.SyncDir(l.dir); err != nil {
		return errors.Join(err, file.Close())
	}
	err = l.closeEndFile()
	l.endFile = file
	return err
}

func (l *Log) closeEndFile() error {
	file := l.endFile
	if file == nil {
		return nil
	}
	l.endFile = nil
	return file.Close()
}
