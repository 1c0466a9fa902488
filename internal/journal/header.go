package journal

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"

	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

// A block consists of a header, its records and its values. A query that only examines keys and authors
// does not read the values. Integers are little-endian.
//
//	header = "CJB1" | before u32 | prev mark | last mark | top u64 | minWall u64 | maxWall u64 |
//	         records part | values part | lowest key (32 bytes) | highest key (32 bytes) | checksum u32
//	mark   = seq u64 | revision u64 | wall u64 | cluster time u64
//	part   = stored size u32 | size u32 | checksum u32
//
// A part is compressed with DEFLATE if its stored size is less than its size. Checksums are CRC32C. That of
// the header starts with the ID of the history, so that the blocks of another history are invalid.
const (
	blockMagic = "CJB1"
	headerSize = 4 + 4 + 2*32 + 3*8 + 2*12 + 2*keyBoundSize + 4
	// blockBytes is the size before compression at which a block is written.
	blockBytes   = 64 << 10
	keyBoundSize = 32
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

func checksum(id uint64, data []byte) uint32 {
	return crc32.Update(uint32(id^id>>32), castagnoli, data)
}

// keyBound is the start of a key, filled with zeros. It preserves the order of keys, but not their inequality.
type keyBound [keyBoundSize]byte

func boundOf(key []byte) (b keyBound) {
	copy(b[:], key)
	return b
}

func (b *keyBound) less(other *keyBound) bool { return bytes.Compare(b[:], other[:]) < 0 }

// extent summarizes the records of a block or segment.
type extent struct {
	// prev is the record before the first one, and last is the last complete record. If no record ends in
	// a block, they are equal.
	prev, last machine.Mark
	// top is the highest revision. It is above last.Revision if a record continues in the next block.
	top              kv.Revision
	minWall, maxWall int64
	low, high        keyBound
}

func (e *extent) include(other *extent) {
	e.last, e.top = other.last, other.top
	e.minWall, e.maxWall = min(e.minWall, other.minWall), max(e.maxWall, other.maxWall)
	if other.low.less(&e.low) {
		e.low = other.low
	}
	if e.high.less(&other.high) {
		e.high = other.high
	}
}

type part struct{ stored, size, sum uint32 }

type header struct {
	extent
	// before is the number of changes of the first record that earlier blocks contain.
	before          uint32
	records, values part
	// offset is the position of the header in its file. It is not stored.
	offset int64
}

func (h *header) end() int64 {
	return h.offset + headerSize + int64(h.records.stored) + int64(h.values.stored)
}

// open reports whether the last record continues in the next block.
func (h *header) open() bool { return h.top > h.last.Revision }

// contains reports whether the block has a part of the record seq.
func (h *header) contains(seq uint64) bool {
	return h.prev.Seq < seq && (seq <= h.last.Seq || seq == h.last.Seq+1 && h.open())
}

// follows reports whether h is the successor of the block p.
func (h *header) follows(p *header) bool { return h.prev == p.last && (h.before > 0) == p.open() }

func (h *header) append(dst []byte, id uint64) []byte {
	start, le := len(dst), binary.LittleEndian
	dst = le.AppendUint32(append(dst, blockMagic...), h.before)
	for _, n := range [...]int64{
		int64(h.prev.Seq), int64(h.prev.Revision), h.prev.Wall, int64(h.prev.Time),
		int64(h.last.Seq), int64(h.last.Revision), h.last.Wall, int64(h.last.Time), int64(h.top), h.minWall, h.maxWall,
	} {
		dst = le.AppendUint64(dst, uint64(n))
	}
	for _, p := range [...]part{h.records, h.values} {
		dst = le.AppendUint32(le.AppendUint32(le.AppendUint32(dst, p.stored), p.size), p.sum)
	}
	dst = append(append(dst, h.low[:]...), h.high[:]...)
	return le.AppendUint32(dst, checksum(id, dst[start:]))
}

// parseHeader decodes the header at the start of data.
func parseHeader(data []byte, id uint64, offset int64) (h header, ok bool) {
	le := binary.LittleEndian
	if len(data) < headerSize || string(data[:4]) != blockMagic || le.Uint32(data[headerSize-4:]) != checksum(id, data[:headerSize-4]) {
		return h, false
	}
	h.offset, h.before, data = offset, le.Uint32(data[4:]), data[8:]
	number := func() int64 {
		n := le.Uint64(data)
		data = data[8:]
		return int64(n)
	}
	for _, m := range [...]*machine.Mark{&h.prev, &h.last} {
		*m = machine.Mark{Seq: uint64(number()), Revision: kv.Revision(number()), Wall: number(), Time: kv.Time(number())}
	}
	h.top, h.minWall, h.maxWall = kv.Revision(number()), number(), number()
	for _, p := range [...]*part{&h.records, &h.values} {
		*p, data = part{le.Uint32(data), le.Uint32(data[4:]), le.Uint32(data[8:])}, data[12:]
	}
	h.low, h.high = keyBound(data), keyBound(data[keyBoundSize:])
	return h, h.prev.Seq <= h.last.Seq && h.records.valid() && h.values.valid()
}

func (p part) valid() bool { return p.stored == p.size || p.stored < p.size && p.size <= maxCompressed }
