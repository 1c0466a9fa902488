package snapshot

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
)

// decoder reads and verifies the chunks of a snapshot in order.
type decoder struct {
	r             io.Reader
	name          string
	copyTo        io.Writer // receives all verified bytes of the file, unless it is nil
	header        fileHeader
	offset        int64
	buf           []byte
	totals        totals
	lastChunkRead bool // a chunk with less than the chunk size was read
}

func newDecoder(r io.Reader, name string, raw io.Writer) (*decoder, error) {
	header, headerBytes, err := readHeader(r, name)
	if err != nil {
		return nil, err
	}
	buf := make([]byte, max(endSize, chunkHeaderSize+header.chunkSize))
	d := &decoder{r: r, name: name, copyTo: raw, header: header, offset: header.length, buf: buf}
	return d, d.copyRaw(headerBytes)
}

func (d *decoder) copyRaw(b []byte) error {
	if d.copyTo == nil {
		return nil
	}
	_, err := d.copyTo.Write(b)
	return err
}

func (d *decoder) corrupt(reason string, args ...any) error {
	return &CorruptError{File: d.name, Offset: d.offset, Reason: fmt.Sprintf(reason, args...)}
}

// next returns the data of the next chunk, which is valid until the next call. After
// the last chunk it verifies the end record and returns io.EOF.
func (d *decoder) next() ([]byte, error) {
	head := d.buf[:chunkHeaderSize]
	if err := readFull(d.r, head, d.name, d.offset); err != nil {
		return nil, err
	}
	n := int(binary.LittleEndian.Uint32(head))
	if n == 0 {
		return nil, d.end()
	}
	if n > d.header.chunkSize || d.lastChunkRead {
		return nil, d.corrupt("chunk %d has an invalid length of %d bytes", d.totals.chunks, n)
	}
	b := d.buf[chunkHeaderSize : chunkHeaderSize+n]
	if err := readFull(d.r, b, d.name, d.offset+chunkHeaderSize); err != nil {
		if c, damaged := errors.AsType[*CorruptError](err); damaged {
			return nil, d.corrupt("chunk %d of %d bytes ends at byte %d: %s", d.totals.chunks, n, c.Offset, c.Reason)
		}
		return nil, err
	}
	crc := checksum(d.header.crc, d.totals.chunks, b)
	if crc != binary.LittleEndian.Uint32(head[4:]) {
		return nil, d.corrupt("chunk %d does not match its checksum", d.totals.chunks)
	}
	d.totals.add(crc, n)
	d.lastChunkRead = n < d.header.chunkSize
	d.offset += int64(chunkHeaderSize + n)
	return b, d.copyRaw(d.buf[:chunkHeaderSize+n])
}

func (d *decoder) end() error {
	b := d.buf[:endSize]
	if err := readFull(d.r, b[chunkHeaderSize:], d.name, d.offset+chunkHeaderSize); err != nil {
		return err
	}
	t, ok := parseEnd(d.header.crc, b)
	if !ok {
		return d.corrupt("the end record does not match its checksum")
	}
	if t != d.totals {
		return d.corrupt("the end record states %d chunks and %d bytes, but the file has %d chunks and %d bytes, or their checksums differ",
			t.chunks, t.bytes, d.totals.chunks, d.totals.bytes)
	}
	d.offset += endSize
	if err := d.copyRaw(b); err != nil {
		return err
	}
	return io.EOF
}

// readAll verifies the rest of the snapshot.
func (d *decoder) readAll() (Meta, error) {
	for {
		_, err := d.next()
		if err == io.EOF {
			m := d.header.meta
			m.Size = int64(d.totals.bytes)
			return m, nil
		}
		if err != nil {
			return Meta{}, err
		}
	}
}

func (d *decoder) expectEOF() error {
	n, err := io.ReadFull(d.r, d.buf[:1])
	if n > 0 {
		return d.corrupt("the file has additional bytes after the end record")
	}
	if err != io.EOF {
		return fmt.Errorf("read snapshot: %w", err)
	}
	return nil
}

// Verify reads a complete snapshot file and checks all checksums.
func Verify(r io.Reader) (Meta, error) {
	d, err := newDecoder(r, "", nil)
	if err != nil {
		return Meta{}, err
	}
	m, err := d.readAll()
	if err == nil {
		err = d.expectEOF()
	}
	return m, err
}
