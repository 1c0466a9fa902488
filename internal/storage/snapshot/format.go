package snapshot

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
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

func readHeader(r io.Reader, name string) (l fileHeader, raw []byte, err error) {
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
	l.meta = Meta{Index: num(0), Term: num(1), Cluster: num(2), Time: int64(num(3)), Hash: num(4)}
	if conf := raw[fixedHeaderSize : size-crcSize]; len(conf) > 0 {
		l.meta.ConfState = append([]byte(nil), conf...)
	}
	l.chunkSize = int(le.Uint32(raw[preludeSize:]))
	if l.chunkSize < 1 || l.chunkSize > maxChunkSize {
		return damaged(fmt.Sprintf("invalid chunk size of %d bytes", l.chunkSize))
	}
	l.length, l.crc = int64(size), crc
	return l, raw, nil
}

func readFull(r io.Reader, b []byte, name string, off int64) error {
	n, err := io.ReadFull(r, b)
	switch {
	case err == nil:
		return nil
	case errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF):
		return &CorruptError{File: name, Offset: off + int64(n), Reason: "the file is truncated"}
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

func (t totals) append(key uint32) []byte {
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
	t := totals{le.Uint64(b[8:]), le.Uint64(b[16:]), le.Uint32(b[24:])}
	return t, le.Uint32(b) == 0 && le.Uint32(b[4:]) == checksum(key, ^uint64(0), b[chunkHeaderSize:])
}

type encoder struct {
	w         io.Writer
	headerCRC uint32
	buf       []byte // chunk header and data
	filled    int    // bytes of state in buf
	totals    totals
	err       error
}

func newEncoder(w io.Writer, m Meta, chunk int) (*encoder, error) {
	if len(m.ConfState) > maxConfSize {
		return nil, fmt.Errorf("snapshot: the Raft configuration has %d bytes, more than the limit of %d", len(m.ConfState), maxConfSize)
	}
	h := appendHeader(m, chunk)
	if _, err := w.Write(h); err != nil {
		return nil, err
	}
	key := binary.LittleEndian.Uint32(h[len(h)-crcSize:])
	return &encoder{w: w, headerCRC: key, buf: make([]byte, chunkHeaderSize+chunk)}, nil
}

func (e *encoder) Write(p []byte) (int, error) {
	done := 0
	for len(p) > 0 && e.err == nil {
		n := copy(e.buf[chunkHeaderSize+e.filled:], p)
		e.filled += n
		p = p[n:]
		done += n
		if chunkHeaderSize+e.filled == len(e.buf) {
			e.flush()
		}
	}
	return done, e.err
}

func (e *encoder) flush() {
	if e.filled == 0 || e.err != nil {
		return
	}
	b := e.buf[:chunkHeaderSize+e.filled]
	crc := checksum(e.headerCRC, e.totals.chunks, b[chunkHeaderSize:])
	binary.LittleEndian.PutUint32(b, uint32(e.filled))
	binary.LittleEndian.PutUint32(b[4:], crc)
	e.totals.add(crc, e.filled)
	e.filled = 0
	_, e.err = e.w.Write(b)
}

// finish writes the last chunk and the end record.
func (e *encoder) finish() error {
	e.flush()
	if e.err == nil {
		_, e.err = e.w.Write(e.totals.append(e.headerCRC))
	}
	return e.err
}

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
	l, head, err := readHeader(r, name)
	if err != nil {
		return nil, err
	}
	d := &decoder{r: r, name: name, copyTo: raw, header: l, offset: l.length, buf: make([]byte, max(endSize, chunkHeaderSize+l.chunkSize))}
	return d, d.copyRaw(head)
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
		if c := new(CorruptError); errors.As(err, &c) {
			return nil, d.corrupt("chunk %d of %d bytes is truncated at byte %d", d.totals.chunks, n, c.Offset)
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
		if _, err := d.next(); err == io.EOF {
			m := d.header.meta
			m.Size = int64(d.totals.bytes)
			return m, nil
		} else if err != nil {
			return Meta{}, err
		}
	}
}

func (d *decoder) expectEOF() error {
	if n, err := io.ReadFull(d.r, d.buf[:1]); n > 0 {
		return d.corrupt("the file has additional bytes after the end record")
	} else if err != io.EOF {
		return fmt.Errorf("read snapshot: %w", err)
	}
	return nil
}

// Write writes a snapshot to w, for example a backup file. The function write writes the
// state. The result is m, completed with the size of the state.
func Write(w io.Writer, m Meta, write func(io.Writer) error) (Meta, error) {
	return encode(w, m, defaultChunkSize, write)
}

func encode(w io.Writer, m Meta, chunk int, write func(io.Writer) error) (Meta, error) {
	e, err := newEncoder(w, m, chunk)
	if err != nil {
		return Meta{}, err
	}
	if err := write(e); err != nil {
		return Meta{}, err
	}
	m.Size = int64(e.totals.bytes) + int64(e.filled)
	return m, e.finish()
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
