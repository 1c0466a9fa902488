package journal

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"

	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

// A block consists of a header, its records and its values. A query that only examines keys and
// authors does not read the values. Integers are little-endian.
//
//	header = "CJB1" | before u32 | prev mark | last mark | top u64 | minWall u64 | maxWall u64 |
//	         records part | values part | lowest key (32 bytes) | highest key (32 bytes) | checksum u32
//	mark   = seq u64 | revision u64 | wall u64 | cluster time u64
//	part   = stored size u32 | size u32 | checksum u32
//
// A part is compressed with DEFLATE if its stored size is less than its size. Checksums are CRC32C.
// The start value of the header's checksum depends on the ID of the history, so that the blocks of
// another history are invalid.
const (
	blockMagic = "CJB1"
	headerSize = 4 + 4 + 2*32 + 3*8 + 2*12 + 2*keyBoundSize + 4
	// blockBytes is the uncompressed size at which a builder ends the current block and writes it
	// to the file.
	blockBytes   = 64 << 10
	keyBoundSize = 32
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

func checksum(id uint64, data []byte) uint32 {
	return crc32.Update(uint32(id^id>>32), castagnoli, data)
}

// keyBound contains the first keyBoundSize bytes of a key, padded with zeros. Bounds sort in the
// same order as their keys, but different keys can have the same bound.
type keyBound [keyBoundSize]byte

func boundOf(key []byte) (b keyBound) {
	copy(b[:], key)
	return b
}

func (b *keyBound) less(other *keyBound) bool { return bytes.Compare(b[:], other[:]) < 0 }

// extent describes which revisions, times and keys a history file (segment), or one block in it,
// covers.
type extent struct {
	// The field "prev" identifies the newest record that ends before this block or segment. The
	// field "last" identifies the newest record that ends inside it, or equals prev if there is
	// none.
	prev, last machine.Mark
	// top is the highest revision of any record in this block or segment, including a record that
	// continues in the next block.
	top              kv.Revision
	minWall, maxWall int64    // range of the wall-clock times, in milliseconds
	low, high        keyBound // range of the keys
}

// include extends e by the block that follows it.
func (e *extent) include(other *extent) {
	e.last = other.last
	e.top = other.top
	e.minWall = min(e.minWall, other.minWall)
	e.maxWall = max(e.maxWall, other.maxWall)
	if other.low.less(&e.low) {
		e.low = other.low
	}
	if e.high.less(&other.high) {
		e.high = other.high
	}
}

// The two parts of a block.
const (
	recordsPart = 0
	valuesPart  = 1
)

// part describes one data section of a block in a history file. Each block has two such sections:
// one with the change records, and one with the values.
type part struct {
	stored uint32 // size in the file, in bytes
	size   uint32 // size after decompression
	sum    uint32 // checksum of the stored bytes
}

// header describes a block.
type header struct {
	extent
	// The field "before" is used when a record spans several blocks. It counts the key changes of
	// this block's first record that are stored in earlier blocks, and is 0 if the record starts
	// here.
	before          uint32
	records, values part
	// offset is the position of the header in its file. It is not stored.
	offset int64
}

// end returns the position after the block in its file.
func (h *header) end() int64 {
	return h.offset + headerSize + int64(h.records.stored) + int64(h.values.stored)
}

// open reports whether the last record of this block is incomplete, and continues in the next block
// of the file.
func (h *header) open() bool { return h.top > h.last.Revision }

// contains reports whether the block contains all or part of the record with the sequence number
// seq.
func (h *header) contains(seq uint64) bool {
	continuesAfterBlock := seq == h.last.Seq+1 && h.open()
	return h.endsRecord(seq) || continuesAfterBlock
}

// follows reports whether h is the successor of the block p.
func (h *header) follows(p *header) bool {
	startsInsideRecord := h.before > 0
	return h.prev == p.last && startsInsideRecord == p.open()
}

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
	if len(data) < headerSize || string(data[:4]) != blockMagic {
		return h, false
	}
	if le.Uint32(data[headerSize-4:]) != checksum(id, data[:headerSize-4]) {
		return h, false
	}
	h.offset = offset
	h.before = le.Uint32(data[4:])
	data = data[8:]
	number := func() int64 {
		n := le.Uint64(data)
		data = data[8:]
		return int64(n)
	}
	for _, m := range [...]*machine.Mark{&h.prev, &h.last} {
		*m = machine.Mark{Seq: uint64(number()), Revision: kv.Revision(number()), Wall: number(), Time: kv.Time(number())}
	}
	h.top = kv.Revision(number())
	h.minWall = number()
	h.maxWall = number()
	for _, p := range [...]*part{&h.records, &h.values} {
		*p = part{stored: le.Uint32(data), size: le.Uint32(data[4:]), sum: le.Uint32(data[8:])}
		data = data[12:]
	}
	h.low = keyBound(data)
	h.high = keyBound(data[keyBoundSize:])
	return h, h.prev.Seq <= h.last.Seq && h.records.valid() && h.values.valid()
}

// valid reports whether the stored size and the uncompressed size of p are consistent.
func (p part) valid() bool {
	if p.stored < p.size { // compressed
		return p.size <= maxCompressed
	}
	return p.stored == p.size
}

// endsRecord reports whether this block or segment contains the last part of the record with the
// sequence number seq.
func (e *extent) endsRecord(seq uint64) bool { return e.prev.Seq < seq && seq <= e.last.Seq }
