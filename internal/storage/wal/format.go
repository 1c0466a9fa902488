package wal

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"math/bits"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/concord-kv/concord/internal/storage/vfs"
)

// Constants of the format of log segments, which doc.go describes.
const (
	version     = 1
	sectorSize  = vfs.SectorSize
	trailerSize = 8
	// payloadSize is the number of data bytes in a sector, 504. This size is fast for hash/crc32,
	// whose CRC32C loop processes three blocks of 168 bytes in parallel.
	payloadSize = sectorSize - trailerSize
	magic       = "concord\x00log\x00"
	// The sizes of the smallest and the largest accepted segment file, in bytes.
	minSegmentSize = 4 * sectorSize
	maxSegmentSize = 1 << 40
)

// Sector types, stored in the last byte of a written sector. Any two of these values
// differ in at least four bits (extended Hamming code [8,4,4]). Therefore, up to three
// flipped bits cannot turn one type into another.
const (
	sectorUnwritten byte = 0x00
	sectorMiddle    byte = 0x0F
	sectorFirst     byte = 0x33
	sectorLast      byte = 0x55
	sectorOnly      byte = 0x3C // first and last sector of a write
	sectorHeader    byte = 0x5A
)

// Record kinds, with the fields of each record.
const (
	kindBegin    byte = 1 + iota // write number, chain before the write
	kindBase                     // base index, base term, oldest segment, last index
	kindReset                    // index and term of the snapshot
	kindPosition                 // index and term of the next entry
	kindEntry                    // type byte, data
	kindSnapshot                 // index and term of the snapshot
	kindState                    // term, vote, commit
	kindCommit                   // sectors of the write, chain before this sector
	kindEnd
)

// bodySize is the exact body length of each record kind. For kindEntry it is the minimum.
var bodySize = [kindEnd]uint32{
	kindBegin: 16, kindBase: 32, kindReset: 16, kindPosition: 16,
	kindEntry: 1, kindSnapshot: 16, kindState: 24, kindCommit: 16,
}

const (
	recordHeaderSize = 5 // kind and body length
	maxBodySize      = 32
	// maxRecordSize is the maximum size in bytes of a WAL record. It does not apply to records that
	// contain a Raft entry.
	maxRecordSize = recordHeaderSize + maxBodySize
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// mix is the finalizer of splitmix64. Source: Steele, Lea, Flood, "Fast splittable
// pseudorandom number generators", OOPSLA 2014.
func mix(x uint64) uint64 {
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

// writeKey returns the seed for the sector checksums of write number seq in a segment.
func writeKey(segmentKey, seq uint64) uint64 { return mix(segmentKey + seq*0x9e3779b97f4a7c15) }

// checksum returns the CRC32C of a sector's payload. The CRC is seeded with the other arguments,
// which identify the log write, the sector's position and its type. A stale or misplaced sector
// therefore fails the check.
func checksum(payload []byte, key uint64, sector int64, typ byte) uint32 {
	start := uint32(mix(key ^ uint64(sector)<<8 ^ uint64(typ)))
	return crc32.Update(start, castagnoli, payload[:payloadSize])
}

func extendChain(chain uint64, crc uint32) uint64 {
	return bits.RotateLeft64(chain, 23)*0x9e3779b97f4a7c15 + uint64(crc) + 1
}

// sectorPlace identifies the write and the file position to which a sector belongs.
type sectorPlace struct {
	key    uint64 // result of writeKey
	seq    uint64 // write number
	number int64  // index of the sector in the file
}

// sealSector writes the trailer of a sector whose payload is complete, and returns the checksum.
func sealSector(sector []byte, at sectorPlace, typ byte) uint32 {
	crc := checksum(sector, at.key, at.number, typ)
	binary.LittleEndian.PutUint32(sector[payloadSize:], crc)
	binary.LittleEndian.PutUint32(sector[payloadSize+4:], uint32(at.seq)&0xffffff|uint32(typ)<<24)
	return crc
}

// writeNumberIn returns the sequence number of a write to the log. The number is in the first
// record of the write's first sector. The caller must still verify the sector.
func writeNumberIn(firstSector []byte) uint64 {
	return binary.LittleEndian.Uint64(firstSector[recordHeaderSize:])
}

// sectorValid reports whether the sector is intact and belongs to the given write and position.
func sectorValid(sector []byte, at sectorPlace) bool {
	typ := sector[sectorSize-1]
	tail := binary.LittleEndian.Uint32(sector[payloadSize+4:])
	return tail&0xffffff == uint32(at.seq)&0xffffff &&
		binary.LittleEndian.Uint32(sector[payloadSize:]) == checksum(sector, at.key, at.number, typ)
}

// header is the content of a segment's first sector.
type header struct {
	number uint64 // segment number, starting at 1
	log    uint64 // random log ID, equal in all segments of a log
	key    uint64 // random key of this segment
}

func (h header) encode(sector []byte) {
	clear(sector)
	copy(sector, magic)
	le := binary.LittleEndian
	le.PutUint32(sector[12:], version)
	le.PutUint64(sector[16:], h.number)
	le.PutUint64(sector[24:], h.log)
	le.PutUint64(sector[32:], h.key)
	sealSector(sector, sectorPlace{}, sectorHeader)
}

// decodeHeader decodes a segment header. It returns ErrFormat for an intact header of another
// format version.
func decodeHeader(sector []byte, path string) (header, error) {
	damaged := func(reason string) (header, error) {
		return header{}, &CorruptError{File: path, Reason: reason}
	}
	// Check the magic bytes and the checksum before the format version. This works because all
	// three have the same offsets in every version.
	if string(sector[:len(magic)]) != magic {
		return damaged("the file does not start with the magic bytes of a log segment")
	}
	if sector[sectorSize-1] != sectorHeader || !sectorValid(sector, sectorPlace{}) {
		return damaged("the header does not match its checksum")
	}
	le := binary.LittleEndian
	if v := le.Uint32(sector[12:]); v != version {
		return header{}, fmt.Errorf("%w: %s has log format %d, and this program supports format %d; "+
			"use the program version that wrote the log, or a newer one",
			ErrFormat, path, v, version)
	}
	return header{number: le.Uint64(sector[16:]), log: le.Uint64(sector[24:]), key: le.Uint64(sector[32:])}, nil
}

const (
	segmentSuffix = ".wal"
	tempSuffix    = ".tmp"
	freeSuffix    = ".free"
	reserveName   = "reserve"
)

func segmentPath(dir string, number uint64) string {
	return filepath.Join(dir, fmt.Sprintf("%016x%s", number, segmentSuffix))
}

func parseSegmentName(name string) (uint64, bool) {
	hex, ok := strings.CutSuffix(name, segmentSuffix)
	if !ok || len(hex) != 16 {
		return 0, false
	}
	n, err := strconv.ParseUint(hex, 16, 64)
	return n, err == nil && n > 0
}

// errUnwritten means that a sector was not written, or only in part.
var errUnwritten = errors.New("sector not written")
