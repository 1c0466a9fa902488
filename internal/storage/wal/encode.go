package wal

import (
	"encoding/binary"
)

const (
	minBufferSize = 64 << 10
	// maxBufferSize is the maximum size of the buffer for one write, in bytes. A larger
	// write needs several calls of pwrite.
	maxBufferSize = 4 << 20
)

// encoder encodes the records of one log write into sectors. It also collects the changes that the
// write causes in the [entryIndex].
type encoder struct {
	segment     *segment
	seq         uint64
	key         uint64 // result of writeKey for this write
	chain       uint64 // over all completed sectors of the log
	firstSector int64  // first sector of the write
	sector      int64  // current sector
	filled      int    // payload bytes in the current sector
	bufOffset   int    // offset of the current sector in buf
	buf         []byte
	err         error // first error of a pwrite

	ops          []op
	nextIndex    uint64 // an entry with this index and nextTerm needs no position record; 0: none
	nextTerm     uint64 // term of the previous entry
	lastLocation int64  // payload offset of the last entryLocation in the segment; -1 if there is none
}

// begin starts a write at the given sector of seg. size is its maximum length in bytes.
func (e *encoder) begin(seg *segment, sector int64, size int64) {
	want := int(min(max(size, minBufferSize), maxBufferSize))
	if len(e.buf) < want {
		e.buf = make([]byte, (want+minBufferSize-1)/minBufferSize*minBufferSize)
	}
	e.segment = seg
	e.key = writeKey(seg.header.key, e.seq)
	e.firstSector = sector
	e.sector = sector
	e.filled = 0
	e.bufOffset = 0
	e.err = nil
	e.ops = e.ops[:0]
	e.nextIndex = 0
	e.lastLocation = seg.lastLocation
	e.record(kindBegin, e.seq, e.chain)
}

func (e *encoder) payloadOffset() int64 { return (e.sector-1)*payloadSize + int64(e.filled) }

func (e *encoder) write(b []byte) {
	for len(b) > 0 {
		if e.filled == payloadSize {
			e.nextSector()
		}
		n := copy(e.buf[e.bufOffset+e.filled:e.bufOffset+payloadSize], b)
		e.filled += n
		b = b[n:]
	}
}

func (e *encoder) nextSector() {
	typ := sectorMiddle
	if e.sector == e.firstSector {
		typ = sectorFirst
	}
	e.seal(typ)
	e.sector++
	e.filled = 0
	e.bufOffset += sectorSize
	if e.bufOffset == len(e.buf) {
		e.flush()
	}
}

// seal writes the trailer of the current sector, and adds the sector's checksum to the chain.
func (e *encoder) seal(typ byte) {
	sector := e.buf[e.bufOffset : e.bufOffset+sectorSize]
	crc := sealSector(sector, sectorPlace{key: e.key, seq: e.seq, number: e.sector}, typ)
	e.chain = extendChain(e.chain, crc)
}

// flush writes the completed sectors to the file.
func (e *encoder) flush() {
	if e.err == nil {
		_, e.err = e.segment.file.WriteAt(e.buf[:e.bufOffset], e.sector*sectorSize-int64(e.bufOffset))
	}
	e.bufOffset = 0
}

// record encodes a log record whose body consists only of 64-bit integers.
func (e *encoder) record(kind byte, body ...uint64) {
	var b [maxRecordSize]byte
	b[0] = kind
	binary.LittleEndian.PutUint32(b[1:], uint32(8*len(body)))
	for i, v := range body {
		binary.LittleEndian.PutUint64(b[recordHeaderSize+8*i:], v)
	}
	e.write(b[:recordHeaderSize+8*len(body)])
}

func (e *encoder) base(base Position, oldest, last uint64) {
	e.record(kindBase, base.Index, base.Term, oldest, last)
	e.ops = append(e.ops, op{kind: kindBase, position: base, oldestSegment: oldest})
}

func (e *encoder) snapshot(kind byte, p Position) {
	e.record(kind, p.Index, p.Term)
	e.ops = append(e.ops, op{kind: kind, position: p})
	if kind == kindReset {
		e.nextIndex = 0
		e.lastLocation = -1
	}
}

func (e *encoder) state(s State) {
	e.record(kindState, s.Term, s.Vote, s.Commit)
	e.ops = append(e.ops, op{kind: kindState, state: s})
}

// entries encodes a record for each entry. last is the log's last index before these entries.
func (e *encoder) entries(entries []Entry, last uint64) {
	for i := range entries {
		ent := &entries[i]
		needsPosition := ent.Index != e.nextIndex || ent.Term != e.nextTerm
		if needsPosition {
			e.record(kindPosition, ent.Index, ent.Term)
			e.ops = append(e.ops, op{kind: kindPosition, position: Position{Index: ent.Index, Term: ent.Term}})
		}
		replacesEntries := i == 0 && ent.Index != last+1
		discontinuous := replacesEntries || e.lastLocation < 0
		at := e.payloadOffset()
		if discontinuous || at-e.lastLocation >= locationSpacing {
			e.ops = append(e.ops, op{kind: kindEntry, location: entryLocation{
				index: ent.Index, term: ent.Term, segment: e.segment, offset: at, seq: e.seq, discontinuous: discontinuous}})
			e.lastLocation = at
		}
		e.nextIndex = ent.Index + 1
		e.nextTerm = ent.Term
		var h [recordHeaderSize + 1]byte
		h[0] = kindEntry
		binary.LittleEndian.PutUint32(h[1:], uint32(len(ent.Data)+1))
		h[recordHeaderSize] = ent.Type
		e.write(h[:])
		e.write(ent.Data)
	}
	if n := len(entries); n > 0 {
		e.ops = append(e.ops, op{kind: kindCommit, position: Position{Index: entries[n-1].Index}})
	}
}

// finish writes the commit record and the remaining sectors. It returns the first
// sector after the write.
func (e *encoder) finish() (int64, error) {
	if e.filled == payloadSize {
		e.nextSector()
	}
	sectors := e.sector - e.firstSector + 1
	if e.filled+recordHeaderSize+int(bodySize[kindCommit]) > payloadSize {
		sectors++ // the commit record extends into another sector
	}
	e.record(kindCommit, uint64(sectors), e.chain)
	typ := sectorLast
	if sectors == 1 {
		typ = sectorOnly
	}
	clear(e.buf[e.bufOffset+e.filled : e.bufOffset+payloadSize])
	e.seal(typ)
	e.bufOffset += sectorSize
	e.sector++
	e.flush()
	return e.sector, e.err
}
