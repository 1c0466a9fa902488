package journal

import (
	"bytes"
	"compress/flate"
	"hash/crc32"
	"io"
	"slices"
	"sync"
)

const (
	// A part with less than minCompressed bytes is not compressed, because that would save too little.
	minCompressed = 128
	// A part with more than maxCompressed bytes is not compressed, so that it can be written from the memory of the key
	// space without a buffer.
	maxCompressed = 4 << 20
	// skippedParts is the number of parts that stay uncompressed after a part that has compressed poorly.
	skippedParts = 16
)

// deflaters and inflaters contain the state of package flate, which needs up to 1 MiB.
var deflaters, inflaters sync.Pool

// compressor compresses one of the two parts of consecutive blocks.
type compressor struct {
	out  bytes.Buffer
	skip int // number of the next parts that stay uncompressed
}

// pack encodes the part that consists of pieces. It returns the pieces to write, which are valid until the next call, and
// the description of the part.
func (c *compressor) pack(pieces [][]byte, skipCompression bool) ([][]byte, part) {
	size := 0
	for _, piece := range pieces {
		size += len(piece)
	}
	p := part{stored: uint32(size), size: uint32(size)}
	switch {
	case skipCompression || size < minCompressed || size > maxCompressed:
	case c.skip > 0:
		c.skip--
	default:
		c.deflate(pieces)
		if c.out.Len() < size {
			pieces = [][]byte{c.out.Bytes()}
			p.stored = uint32(c.out.Len())
		}
		compressedPoorly := size >= blockBytes/4 && c.out.Len() > size-size/8
		if compressedPoorly {
			c.skip = skippedParts
		}
		if c.out.Cap() > 4*blockBytes {
			c.out = bytes.Buffer{}
		}
	}
	for _, piece := range pieces {
		p.sum = crc32.Update(p.sum, castagnoli, piece)
	}
	return pieces, p
}

// deflate compresses pieces into c.out. Writes to a bytes.Buffer cannot fail.
func (c *compressor) deflate(pieces [][]byte) {
	c.out.Reset()
	w, ok := deflaters.Get().(*flate.Writer)
	if ok {
		w.Reset(&c.out)
	} else {
		w, _ = flate.NewWriter(&c.out, flate.BestSpeed)
	}
	for _, piece := range pieces {
		_, _ = w.Write(piece)
	}
	_ = w.Close()
	deflaters.Put(w)
}

// inflate decompresses stored, which must result in size bytes. It reuses the memory of buf.
func inflate(buf, stored []byte, size int) ([]byte, error) {
	r, ok := inflaters.Get().(io.Reader)
	if ok {
		if err := r.(flate.Resetter).Reset(bytes.NewReader(stored), nil); err != nil {
			return nil, err
		}
	} else {
		r = flate.NewReader(bytes.NewReader(stored))
	}
	defer inflaters.Put(r)
	buf = slices.Grow(buf[:0], size)[:size]
	_, err := io.ReadFull(r, buf)
	return buf, err
}
