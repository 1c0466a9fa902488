package snapshot

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"

	"github.com/concord-kv/concord/internal/storage/vfs"
)

const (
	version          = 1
	magic            = "concord\x00snap"
	preludeSize      = 20 // magic, version, header length
	fixedHeaderSize  = preludeSize + 4 + 5*8 + 4
	crcSize          = 4
	chunkHeaderSize  = 8
	endSize          = chunkHeaderSize + 8 + 8 + 4
	defaultChunkSize = 256 << 10
	maxChunkSize     = 16 << 20
	maxConfSize      = 1 << 20
	maxHeaderSize    = fixedHeaderSize + maxConfSize + crcSize
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// checksum returns the CRC32C of a chunk, as doc.go describes it.
func checksum(key uint32, number uint64, b []byte) uint32 {
	var place [12]byte
	binary.LittleEndian.PutUint64(place[:], number)
	binary.LittleEndian.PutUint32(place[8:], uint32(len(b)))
	return crc32.Update(crc32.Update(key, castagnoli, place[:]), castagnoli, b)
}

type fileHeader struct {
	meta      Meta
	chunkSize int    // bytes of state in each chunk except the last
	length    int64  // of the header, in bytes
	crc       uint32 // checksum of the header, the start value of all other checksums
}

func appendHeader(m Meta, chunk int) []byte {
	le := binary.LittleEndian
	b := append([]byte(nil), magic...)
	b = le.AppendUint32(b, version)
	b = le.AppendUint32(b, uint32(fixedHeaderSize+len(m.ConfState)+crcSize))
	b = le.AppendUint32(b, uint32(chunk))
	for _, v := range []uint64{m.Index, m.Term, m.Cluster, uint64(m.Time), m.Hash} {
		b = le.AppendUint64(b, v)
	}
	b = le.AppendUint32(b, uint32(len(m.ConfState)))
	b = append(b, m.ConfState...)
	return le.AppendUint32(b, crc32.Checksum(b, castagnoli))
}

// readHeader reads and verifies the header. It also returns the bytes of the header. name is used
// only in errors.
func readHeader(r io.Reader, name string) (header fileHeader, raw []byte, err error) {
	le := binary.LittleEndian
	damaged := func(reason string) (fileHeader, []byte, error) {
		return fileHeader{}, nil, &CorruptError{File: name, Reason: reason}
	}
	prelude := make([]byte, preludeSize)
	if err := readFull(r, prelude, name, 0); err != nil {
		return fileHeader{}, nil, err
	}
	if string(prelude[:len(magic)]) != magic {
		return damaged("the file does not start with the magic bytes of a snapshot")
	}
	size := le.Uint32(prelude[16:])
	if size < preludeSize+crcSize || size > maxHeaderSize {
		return damaged(fmt.Sprintf("invalid header length of %d bytes", size))
	}
	raw = make([]byte, size)
	copy(raw, prelude)
	if err := readFull(r, raw[preludeSize:], name, preludeSize); err != nil {
		return fileHeader{}, nil, err
	}
	crc := le.Uint32(raw[size-crcSize:])
	if crc32.Checksum(raw[:size-crcSize], castagnoli) != crc {
		return damaged("the header does not match its checksum")
	}
	if v := le.Uint32(raw[len(magic):]); v != version {
		if name == "" {
			name = "the snapshot stream"
		}
		return fileHeader{}, nil, fmt.Errorf("%w: %s has snapshot format %d, and this program supports format %d; "+
			"use the program version that wrote it, or a newer one",
			ErrFormat, name, v, version)
	}
	if size < fixedHeaderSize+crcSize || le.Uint32(raw[fixedHeaderSize-4:]) != size-fixedHeaderSize-crcSize {
		return damaged("the header length does not match the length of the configuration")
	}
	num := func(i int) uint64 { return le.Uint64(raw[preludeSize+4+8*i:]) }
	header.meta = Meta{Index: num(0), Term: num(1), Cluster: num(2), Time: int64(num(3)), Hash: num(4)}
	if conf := raw[fixedHeaderSize : size-crcSize]; len(conf) > 0 {
		header.meta.ConfState = append([]byte(nil), conf...)
	}
	header.chunkSize = int(le.Uint32(raw[preludeSize:]))
	if header.chunkSize < 1 || header.chunkSize > maxChunkSize {
		return damaged(fmt.Sprintf("invalid chunk size of %d bytes", header.chunkSize))
	}
	header.length = int64(size)
	header.crc = crc
	return header, raw, nil
}

func readFull(r io.Reader, b []byte, name string, off int64) error {
	n, err := io.ReadFull(r, b)
	switch {
	case err == nil:
		return nil
	case errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF):
		return &CorruptError{File: name, Offset: off + int64(n), Reason: "the file is truncated"}
	case errors.Is(err, vfs.ErrBadSector):
		return &CorruptError{File: name, Offset: off + int64(n), Reason: err.Error()}
	case name == "":
		return fmt.Errorf("read snapshot: %w", err)
	}
	return fmt.Errorf("read snapshot %s: %w", name, err)
}

// totals is the content of the end record: the number of chunks, the size of the state
// and the checksum of all chunks.
type totals struct {
	chunks   uint64
	bytes    uint64
	checksum uint32 // CRC32C over the checksums of all chunks
}

func (t *totals) add(crc uint32, n int) {
	t.chunks++
	t.bytes += uint64(n)
	t.checksum = crc32.Update(t.checksum, castagnoli, binary.LittleEndian.AppendUint32(nil, crc))
}

// endRecord encodes the last record of a snapshot file. The argument is the checksum of the file
// header, which seeds the checksum of this record.
func (t totals) endRecord(key uint32) []byte {
	le := binary.LittleEndian
	b := make([]byte, chunkHeaderSize, endSize)
	b = le.AppendUint64(b, t.chunks)
	b = le.AppendUint64(b, t.bytes)
	b = le.AppendUint32(b, t.checksum)
	le.PutUint32(b[4:], checksum(key, ^uint64(0), b[chunkHeaderSize:]))
	return b
}

// parseEnd decodes an end record of endSize bytes. It returns false if the checksum in
// the record is wrong.
func parseEnd(key uint32, b []byte) (totals, bool) {
	le := binary.LittleEndian
	t := totals{chunks: le.Uint64(b[8:]), bytes: le.Uint64(b[16:]), checksum: le.Uint32(b[24:])}
	return t, le.Uint32(b) == 0 && le.Uint32(b[4:]) == checksum(key, ^uint64(0), b[chunkHeaderSize:])
}
