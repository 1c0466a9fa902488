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
	// minCompressed is the minimum size in bytes at which the records or the values of a block are
	// compressed. Smaller data would shrink too little.
	minCompressed = 128
	// maxCompressed is the maximum size in bytes at which the records or the values of a block are
	// compressed. Larger data stays uncompressed, so that it can be written directly from the
	// memory of the key-value store, without a buffer.
	maxCompressed = 4 << 20
	// After the data of one block has compressed poorly, a compressor does not try to compress the
	// next skippedParts blocks.
	skippedParts = 16
)

// deflaters and inflaters are pools of flate writers and readers. They are reused because each
// needs up to 1 MiB of memory.
var deflaters, inflaters sync.Pool

// compressor compresses journal blocks. Each block has two parts: the records, and the values of
// their keys. A [builder] uses a separate compressor for each part.
type compressor struct {
	out  bytes.Buffer
	skip int // number of the next parts that stay uncompressed
}

// pack compresses the records or the values of a journal block, if that is worthwhile. It returns
// the data to write, and its description for the block header. The data is valid until the next
// call.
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

// inflate decompresses the data in the argument stored. size is the expected length of the result
// in bytes. The result reuses the memory of buf.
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
