package transport

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
)

// kind is the type of a frame. A frame is the unit of data on a connection, with a header
// and a payload.
type kind uint8

const (
	kindMessage kind = iota + 1 // a message on a link
	kindPing                    // the sender's time, on Control; a keep-alive on a stream
	kindPong                    // the response to a ping, with the same content
	kindHeader                  // the first frame of a stream
	kindData                    // data of a stream
	kindEnd                     // the end of a stream
	kindOK                      // the successful response to a call or a stream
	kindFailed                  // the error response to a call or a stream, as text
	kindRequest                 // the request of a call
)

const (
	frameHeader = 12
	// Minimum and maximum size of the read buffer.
	minSlab = 4 << 10
	maxSlab = 256 << 10
	// trustedLength is the largest frame length for which the whole read buffer is allocated in
	// advance. For a longer frame, the buffer grows while the payload arrives, so that a wrong
	// length cannot cause a huge allocation.
	trustedLength = 2 << 20
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

var errDamagedFrame = errors.New("transport: damaged frame")

func header(k kind, payload []byte) (h [frameHeader]byte) {
	binary.LittleEndian.PutUint32(h[0:], uint32(len(payload)))
	h[4] = byte(k)
	binary.LittleEndian.PutUint32(h[8:], frameCRC(h[:8], payload))
	return h
}

func frameCRC(head, payload []byte) uint32 {
	return crc32.Update(crc32.Checksum(head, castagnoli), castagnoli, payload)
}

// frameReader splits a byte stream into frames. One large buffer reduces the number of reads.
type frameReader struct {
	r   io.Reader
	max int // maximum payload size
	// If reuse is true, a returned payload is valid only until the next frame is read. Otherwise
	// the caller owns the payload.
	reuse bool
	// partial is an optional callback. It is called whenever only a part of a frame has arrived,
	// before the reader waits for the rest.
	partial func()

	slab       []byte
	start, end int // unread bytes in slab
	size       int // size of the next slab
}

// next returns the next frame. The error is io.EOF only if the stream ends between two frames.
func (f *frameReader) next() (kind, []byte, error) {
	if err := f.fill(frameHeader); err != nil {
		return 0, nil, err
	}
	h := f.slab[f.start:][:frameHeader]
	n := int64(binary.LittleEndian.Uint32(h))
	k, sum := kind(h[4]), binary.LittleEndian.Uint32(h[8:])
	if n > int64(f.max) {
		return 0, nil, fmt.Errorf("%w: length %d exceeds the limit of %d: %w", errDamagedFrame, n, f.max, ErrTooLarge)
	}
	if h[5]|h[6]|h[7] != 0 {
		return 0, nil, fmt.Errorf("%w: the reserved bytes of the frame header are not zero", errDamagedFrame)
	}
	total := frameHeader + int(n)
	if err := f.fill(total); err != nil {
		if err == io.EOF {
			err = io.ErrUnexpectedEOF
		}
		return 0, nil, err
	}
	b := f.slab[f.start:][:total:total]
	if frameCRC(b[:8], b[frameHeader:]) != sum {
		return 0, nil, fmt.Errorf("%w: wrong checksum", errDamagedFrame)
	}
	f.start += total
	return k, b[frameHeader:], nil
}

// isEmpty reports whether next has returned all bytes that were read.
func (f *frameReader) isEmpty() bool { return f.start == f.end }

// fill reads from the connection until the buffer contains n unread bytes. The error is
// io.EOF if the stream ends and there are no unread bytes.
func (f *frameReader) fill(n int) error {
	for f.end-f.start < n {
		have, free := f.end-f.start, len(f.slab)-f.end
		tooSmall := have+free < n
		mayGrow := n <= trustedLength || free == 0 // for a longer frame, the buffer grows only after it was filled
		needsLargerSlab := tooSmall && mayGrow
		usedUp := have == 0 && free < minSlab/8
		if needsLargerSlab || usedUp {
			f.makeRoom(n)
			free = len(f.slab) - f.end
		}
		if have > 0 && f.partial != nil {
			f.partial()
		}
		m, err := f.r.Read(f.slab[f.end:])
		if m == free && f.size < maxSlab {
			f.size *= 2 // the buffer was full: use a larger one next time
		}
		f.end += m
		if err != nil && f.end-f.start < n {
			if err == io.EOF && f.end > f.start {
				return io.ErrUnexpectedEOF
			}
			return err
		}
	}
	return nil
}

// makeRoom makes space for reading n bytes, and moves the unread bytes to the start of the buffer.
// A large n can need several calls.
func (f *frameReader) makeRoom(n int) {
	f.size = max(f.size, minSlab)
	// Grow the buffer only as data arrives, so that a wrong length in a frame header cannot cause a
	// huge allocation.
	if n > trustedLength {
		n = min(n, max(trustedLength, 2*(f.end-f.start)))
	}
	slab := f.slab
	n = max(n, f.size)
	if !f.reuse || len(slab) < n {
		slab = make([]byte, n)
	}
	f.end = copy(slab, f.slab[f.start:f.end])
	f.start = 0
	f.slab = slab
}
