package snapshot

import (
	"encoding/binary"
	"fmt"
	"io"
)

// encoder writes the content of a snapshot in chunks, each with a checksum.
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
		_, e.err = e.w.Write(e.totals.endRecord(e.headerCRC))
	}
	return e.err
}

// Write encodes a snapshot to w, which can be a backup file. The callback produces the data of the
// state machine. Write returns a copy of m that includes the size of this data.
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
