package journal

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"

	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/internal/sys/posix"
)

// A segment file consists of blocks. When it is sealed, it receives a footer:
//
//	footer  = header… [bucket… directory] trailer          a copy of all headers, and the index
//	trailer = start of the footer u64 | blocks u32 | size of the index u32 | checksum u32 | "CJS1"
const (
	trailerMagic = "CJS1"
	trailerSize  = 24
)

// segment describes one journal file. The file holds the records with the sequence numbers
// prev.Seq+1 through last.Seq. A segment is immutable.
type segment struct {
	extent
	id     uint64 // of the history
	series machine.Series
	name   string
	size   int64

	// When a segment is sealed (closed for writing), its block headers and its index are stored in
	// a footer at the end of the file.
	footer    int64 // position of the footer; 0 if the segment is not sealed
	indexSize int64 // in bytes; 0 if there is no index
	blocks    int

	// The block headers and the optional index stay in memory until the file's footer is written.
	headers []header
	// hasHoles is true if blocks are missing, and the repair at the start has failed.
	hasHoles bool
	index    *index
	// tail holds the records and values of a block that is not written yet, or is nil.
	tail *[2][]byte
}

func (s *segment) sealed() bool { return s.footer > 0 }

// empty reports whether the file has no valid block.
func (s *segment) empty() bool { return s.top == 0 }

// checkComplete reports missing blocks as damage, whose repair turns them into a gap.
func (s *segment) checkComplete() error {
	if s.hasHoles {
		return &damageError{name: s.name, cause: errChecksum}
	}
	return nil
}

// summarize computes the ranges of revisions, times and keys in the segment s from the headers of
// its blocks.
func (s *segment) summarize(headers []header) {
	s.extent = headers[0].extent
	for i := range headers {
		s.include(&headers[i].extent)
	}
}

// damageError reports a segment whose file is invalid or missing.
type damageError struct {
	name  string
	cause error
}

func (e *damageError) Error() string {
	return fmt.Sprintf("the journal file %s is damaged: %v", e.name, e.cause)
}

var errChecksum = errors.New("wrong checksum or format")

// reader reads one segment.
type reader struct {
	*segment
	file vfs.File
	// table caches the headers of the segment's blocks. The first call of loadHeaders fills it.
	table []header
}

// block is a decoded block of a segment file. Readers reuse the struct and its buffers for the next
// block that they read.
type block struct {
	header  *header
	records []record
	changes []change
	// buffers contains four reusable buffers, in this order: the records as stored in the file, the
	// decompressed records, the values as stored, and the decompressed values.
	buffers [4][]byte
	values  []byte
}

func (j *Journal) path(name string) string { return filepath.Join(j.dir, name) }

// makeDir creates the directory of the journal, but not a deleted data directory around it. The
// next start would take a journal without a member for the files of another program.
func (j *Journal) makeDir() error {
	if _, err := j.fs.ReadDir(filepath.Dir(j.dir)); err != nil {
		return err
	}
	return j.fs.MkdirAll(j.dir)
}

func (j *Journal) openReader(s *segment) (*reader, error) {
	f, err := j.fs.OpenFile(j.path(s.name), os.O_RDONLY)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, &damageError{name: s.name, cause: err}
	}
	if err != nil {
		return nil, err
	}
	return &reader{segment: s, file: f, table: s.headers}, nil
}

func (r *reader) close() { _ = r.file.Close() } // nothing was written

// damaged returns the error for damage in the segment.
func (r *reader) damaged(cause error) error { return &damageError{name: r.name, cause: cause} }

// read reads size bytes into the memory of buf.
func (r *reader) read(buf []byte, offset, size int64) ([]byte, error) {
	if offset < 0 || size < 0 || offset+size > r.size {
		return nil, r.damaged(io.ErrUnexpectedEOF)
	}
	buf = slices.Grow(buf[:0], int(size))[:size]
	n, err := r.file.ReadAt(buf, offset)
	switch {
	case n == len(buf):
		return buf, nil
	case errors.Is(err, io.EOF) || posix.IsError(err, syscall.EIO):
		return nil, r.damaged(err)
	}
	return nil, err
}

// loadHeaders reads the block headers from the footer of the segment file into r.table, unless they
// are already loaded.
func (r *reader) loadHeaders() error {
	if r.table != nil {
		return nil
	}
	data, err := r.read(nil, r.footer, int64(r.blocks)*headerSize)
	if err != nil {
		return err
	}
	table, offset := make([]header, r.blocks), int64(0)
	for i := range table {
		h, ok := parseHeader(data[i*headerSize:], r.id, offset)
		inOrder := i == 0 || h.follows(&table[i-1])
		if !ok || !inOrder {
			return r.damaged(errChecksum)
		}
		table[i] = h
		offset = h.end()
	}
	r.table = table
	return nil
}

// blocksWith returns the numbers of the blocks that can contain key. It returns nil if the segment
// has no index.
func (r *reader) blocksWith(key []byte) (map[int]bool, error) {
	i, high := hashKey(key)
	if r.index != nil {
		return findBlocks(r.index.buckets[i], high), nil
	}
	if r.indexSize == 0 {
		return nil, nil
	}
	bucket, err := r.readBucket(i)
	return findBlocks(bucket, high), err
}

func (r *reader) readBucket(i int) ([]byte, error) {
	base := r.footer + int64(r.blocks)*headerSize
	directory, err := r.read(nil, base+r.indexSize-directorySize, directorySize)
	if err != nil {
		return nil, err
	}
	start, end := int64(0), int64(binary.LittleEndian.Uint32(directory[8*i:]))
	if i > 0 {
		start = int64(binary.LittleEndian.Uint32(directory[8*i-8:]))
	}
	bucket, err := r.read(nil, base+start, end-start)
	if err == nil && checksum(uint64(end)+1, bucket) != binary.LittleEndian.Uint32(directory[8*i+4:]) {
		return nil, r.damaged(errChecksum)
	}
	return bucket, err
}

// readPart returns the decompressed records or values of a block. which is recordsPart or
// valuesPart.
func (r *reader) readPart(b *block, which int) (data []byte, err error) {
	h := b.header
	if r.tail != nil && h == &r.table[len(r.table)-1] {
		return r.tail[which], nil
	}
	p := h.records
	offset := h.offset + headerSize
	if which == valuesPart {
		p = h.values
		offset += int64(h.records.stored)
	}
	buffers := b.buffers[2*which:]
	buffers[0], err = r.read(buffers[0], offset, int64(p.stored))
	if err != nil {
		return nil, err
	}
	if crc32.Checksum(buffers[0], castagnoli) != p.sum {
		return nil, r.damaged(errChecksum)
	}
	if p.stored == p.size {
		return buffers[0], nil
	}
	buffers[1], err = inflate(buffers[1], buffers[0], int(p.size))
	if err != nil {
		return nil, r.damaged(err)
	}
	return buffers[1], nil
}

// readBlock decodes the records of block i into b.
func (r *reader) readBlock(b *block, i int) error {
	b.header = &r.table[i]
	b.values = nil
	data, err := r.readPart(b, recordsPart)
	if err == nil && !b.decode(r.series, data) {
		return r.damaged(errChecksum)
	}
	return err
}

// loadValues sets b.values.
func (r *reader) loadValues(b *block) (err error) {
	if b.values == nil {
		b.values, err = r.readPart(b, valuesPart)
	}
	return err
}

func (b *block) value(v *version) []byte { return b.values[v.at : v.at+v.size] }

// verifyPart verifies the checksum of the records or the values of a block, which start at offset.
// It reads them in small pieces into buf, and returns the buffer so that the next call can reuse
// it.
func (r *reader) verifyPart(buf []byte, offset int64, p part) (_ []byte, err error) {
	sum := uint32(0)
	for end := offset + int64(p.stored); offset < end; offset += int64(len(buf)) {
		buf, err = r.read(buf, offset, min(end-offset, 4*blockBytes))
		if err != nil {
			return nil, err
		}
		sum = crc32.Update(sum, castagnoli, buf)
	}
	if sum != p.sum {
		return nil, r.damaged(errChecksum)
	}
	return buf, nil
}

func isDamage(err error) bool { return errors.As(err, new(*damageError)) }
