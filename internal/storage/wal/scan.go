package wal

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"github.com/concord-kv/concord/internal/storage/vfs"
)

// sectorReader reads the sectors of a file through a buffer.
type sectorReader struct {
	file vfs.File
	path string
	buf  []byte
	off  int64 // file offset of buf[0]
	n    int   // valid bytes in buf; zeros replace bytes after the end of the file
}

// sector returns the given sector. The slice is valid until the next call. After the
// end of the file, all bytes are zero. An unreadable sector causes a *CorruptError.
func (w *sectorReader) sector(number int64) ([]byte, error) {
	at := number*sectorSize - w.off
	if at < 0 || at+sectorSize > int64(w.n) {
		w.off = number * sectorSize
		at = 0
		w.n = 0
		n, err := vfs.SectorReader{File: w.file}.ReadAt(w.buf, w.off)
		badSector := errors.Is(err, vfs.ErrBadSector)
		switch {
		case badSector && n < sectorSize:
			return nil, &CorruptError{File: w.path, Offset: w.off, Reason: err.Error()}
		case badSector: // it comes after the requested sector
			n -= n % sectorSize
		case err != nil && err != io.EOF:
			return nil, fmt.Errorf("read %s: %w", w.path, err)
		}
		w.n = max((n+sectorSize-1)/sectorSize*sectorSize, sectorSize)
		clear(w.buf[n:w.n])
	}
	return w.buf[at : at+sectorSize], nil
}

// scanner reads the records of one segment and verifies each sector.
type scanner struct {
	sectors      sectorReader
	segment      *segment
	seq          uint64 // number of the current write
	key          uint64 // result of writeKey for the current write
	chain        uint64 // over all sectors before the current one
	firstSector  int64  // first sector of the write
	sector       int64  // current sector
	sectorType   byte   // type of the current sector
	crc          uint32 // checksum of the current sector
	payload      []byte // unread payload of the current sector
	dataLeft     uint32 // unread data bytes of the current entry
	chainUnknown bool   // reading started inside a write
	buf          [maxBodySize]byte
}

func newScanner(seg *segment, buf []byte) *scanner {
	return &scanner{segment: seg, sectors: sectorReader{file: seg.file, path: seg.path, buf: buf}}
}

func (s *scanner) corrupt(reason string, args ...any) error {
	return &CorruptError{File: s.segment.path, Offset: s.sector * sectorSize, Reason: fmt.Sprintf(reason, args...)}
}

// loadSector reads a sector of the current write. It returns errUnwritten if the last byte of the
// sector, which is the sector type, is zero.
func (s *scanner) loadSector(number int64) error {
	s.sector = number
	sector, err := s.sectors.sector(number)
	if err != nil {
		return err
	}
	s.sectorType = sector[sectorSize-1]
	if s.sectorType == sectorUnwritten {
		return errUnwritten
	}
	if !sectorValid(sector, sectorPlace{key: s.key, seq: s.seq, number: number}) {
		return s.corrupt("the sector does not match its checksum as part of write %d", s.seq)
	}
	s.crc = binary.LittleEndian.Uint32(sector[payloadSize:])
	s.payload = sector[:payloadSize]
	return nil
}

// expectWrite makes the scanner accept only the sectors that belong to the log write with the given
// sequence number.
func (s *scanner) expectWrite(seq uint64) {
	s.seq = seq
	s.key = writeKey(s.segment.header.key, seq)
}

// startWrite reads the first sector of write seq.
func (s *scanner) startWrite(seq uint64, number int64) error {
	s.expectWrite(seq)
	s.firstSector = number
	if err := s.loadSector(number); err != nil {
		return err
	}
	if s.sectorType != sectorFirst && s.sectorType != sectorOnly {
		return s.corrupt("the sector is not the first one of a write, but a write starts here")
	}
	return nil
}

func (s *scanner) nextSector() error {
	if s.sectorType != sectorFirst && s.sectorType != sectorMiddle {
		return s.corrupt("a record extends past the last sector of its write")
	}
	s.chain = extendChain(s.chain, s.crc)
	if err := s.loadSector(s.sector + 1); err != nil {
		return err
	}
	if s.sectorType != sectorMiddle && s.sectorType != sectorLast {
		return s.corrupt("the sector belongs to a new write, but the previous write is incomplete")
	}
	return nil
}

func (s *scanner) read(dst []byte) error {
	for len(dst) > 0 {
		if len(s.payload) == 0 {
			if err := s.nextSector(); err != nil {
				return err
			}
		}
		n := copy(dst, s.payload)
		s.payload = s.payload[n:]
		dst = dst[n:]
	}
	return nil
}

// skip skips the data of the current entry.
func (s *scanner) skip() error {
	for s.dataLeft > 0 {
		if len(s.payload) == 0 {
			if err := s.nextSector(); err != nil {
				return err
			}
		}
		n := min(int(s.dataLeft), len(s.payload))
		s.payload = s.payload[n:]
		s.dataLeft -= uint32(n)
	}
	return nil
}

// record is a decoded record of the write-ahead log. For a Raft entry, it contains only the header;
// the scanner reads the data separately.
type record struct {
	kind      byte
	offset    int64 // in the payload of the segment
	entryType uint8
	numbers   [4]uint64 // the body of the record; the methods below name its parts
}

// position returns the Raft index and term that r stores. Use it only for records of the types
// "base", "reset", "position" and "snapshot".
func (r *record) position() Position { return Position{Index: r.numbers[0], Term: r.numbers[1]} }

// oldestSegment returns the number of the oldest segment that the log still needs. r must be a
// record of kindBase.
func (r *record) oldestSegment() uint64 { return r.numbers[2] }

// lastIndex returns the index of the log's last entry, as stored in a record of kindBase.
func (r *record) lastIndex() uint64 { return r.numbers[3] }

func (r *record) state() State {
	return State{Term: r.numbers[0], Vote: r.numbers[1], Commit: r.numbers[2]}
}

// writeNumber returns the sequence number of a log write. r must be the "begin" record with which
// that write starts.
func (r *record) writeNumber() uint64 { return r.numbers[0] }

// sectorCount returns the length, in sectors, of the write that ends with the commit record r.
func (r *record) sectorCount() uint64 { return r.numbers[0] }

// chain returns the running hash of all earlier sectors of the log, as stored in a record of
// kindBegin or kindCommit.
func (r *record) chain() uint64 { return r.numbers[1] }

// nextRecord reads the next record. For an entry, it does not read the data.
func (s *scanner) nextRecord() (record, error) {
	if len(s.payload) == 0 {
		if err := s.nextSector(); err != nil {
			return record{}, err
		}
	}
	r := record{offset: s.sector*payloadSize - int64(len(s.payload))}
	chainBefore := s.chain // over the sectors before the one in which the record starts
	if err := s.read(s.buf[:recordHeaderSize]); err != nil {
		return r, err
	}
	r.kind = s.buf[0]
	n := binary.LittleEndian.Uint32(s.buf[1:])
	if r.kind == 0 || r.kind >= kindEnd {
		return r, s.corrupt("unknown record kind %d", r.kind)
	}
	if r.kind == kindEntry {
		if n == 0 {
			return r, s.corrupt("an entry record has no type")
		}
		s.dataLeft = n - 1
		err := s.read(s.buf[:1])
		r.entryType = s.buf[0]
		return r, err
	}
	if n != bodySize[r.kind] {
		return r, s.corrupt("a record of kind %d has %d bytes instead of %d", r.kind, n, bodySize[r.kind])
	}
	if err := s.read(s.buf[:n]); err != nil {
		return r, err
	}
	for i := range int(n / 8) {
		r.numbers[i] = binary.LittleEndian.Uint64(s.buf[8*i:])
	}
	if r.kind == kindCommit {
		return r, s.checkCommit(r, chainBefore)
	}
	return r, nil
}

// checkCommit checks the last record of a write.
func (s *scanner) checkCommit(r record, chainBefore uint64) error {
	sectors := s.sector - s.firstSector + 1
	switch {
	case s.sectorType != sectorLast && s.sectorType != sectorOnly:
		return s.corrupt("write %d ends before its last sector", s.seq)
	case s.chainUnknown:
		return nil
	case r.sectorCount() != uint64(sectors):
		return s.corrupt("write %d has %d sectors, but its commit record states %d", s.seq, sectors, r.sectorCount())
	case r.chain() != chainBefore:
		return s.corrupt("write %d does not match the chained checksum of its sectors", s.seq)
	}
	s.chain = extendChain(s.chain, s.crc)
	return nil
}

// readWrite reads the next batch of records from the segment, and appends the resulting index
// updates to ops. It returns errUnwritten if the batch is missing or incomplete.
func (s *scanner) readWrite(x *entryIndex, ops []op, chainKnown bool) ([]op, error) {
	r, err := s.nextRecord()
	if err != nil {
		return ops, err
	}
	if r.kind != kindBegin || r.writeNumber() != s.seq {
		return ops, s.corrupt("write %d does not start with its number", s.seq)
	}
	if chainKnown && r.chain() != s.chain {
		return ops, s.corrupt("write %d does not follow the previous write", s.seq)
	}
	if !chainKnown {
		// The hash of all earlier sectors (s.chain) is not known yet. Take it from the first record
		// of this write.
		s.chain = r.chain()
	}
	w := writeChecker{scanner: s, base: x.base.Index, last: x.last, lastLocation: s.segment.lastLocation}
	for {
		r, err := s.nextRecord()
		if err != nil {
			return ops, err
		}
		if r.kind == kindCommit {
			break
		}
		ops, err = w.add(r, ops)
		if err != nil {
			return ops, err
		}
	}
	ops = w.endEntries(ops)
	s.segment.lastLocation = w.lastLocation
	if w.highest > 0 {
		s.segment.addEntries(w.lowest, w.highest)
	}
	return ops, nil
}

var zeroSector [sectorSize]byte

// countZeros returns the number of consecutive zero sectors in the buffer, starting at
// the sector with the given number.
func (w *sectorReader) countZeros(number int64) (int64, error) {
	if _, err := w.sector(number); err != nil {
		return 0, err
	}
	rest := w.buf[number*sectorSize-w.off : w.n]
	n := int64(0)
	for len(rest) > 0 && bytes.Equal(rest[:sectorSize], zeroSector[:]) {
		rest = rest[sectorSize:]
		n++
	}
	return n, nil
}
