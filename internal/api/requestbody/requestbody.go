// Package requestbody reads the body of an HTTP request within the memory that the server has
// reserved for it.
package requestbody

import (
	"bytes"
	"io"
	"sync"
)

const (
	// maxPart limits the memory that is allocated before its data has arrived.
	maxPart = 32 << 10
	// pooledParts is how many parts of one body come from the pool. They suffice for each body that
	// arrives without a reservation. The pool would keep a large body for two more collections.
	pooledParts = 8
)

// pool lets a crowd of refused requests reuse its memory. As garbage, that memory would grow faster
// than the collector frees it, although no limit counts it any more.
var pool = sync.Pool{New: func() any { return new([maxPart]byte) }}

// Read returns all bytes of body, whose announced length can be wrong, or -1 if it is unknown.
//
// A body that fails, as at a size limit, costs only the bytes that have arrived, and a complete one
// twice as many. A [bytes.Buffer] would allocate up to four times as many in both cases.
func Read(body io.Reader, announced int64) ([]byte, error) {
	if announced < 0 || announced > maxPart {
		announced = 0 // such a body continues in further parts
	}
	first, err := fill(body, make([]byte, announced+bytes.MinRead)) // with room to see the end
	if err == io.EOF {
		return first, nil
	}
	parts := [][]byte{first}
	for err == nil {
		var buffer *[maxPart]byte
		if len(parts) <= pooledParts {
			buffer = pool.Get().(*[maxPart]byte)
			defer pool.Put(buffer)
		} else {
			buffer = new([maxPart]byte)
		}
		var part []byte
		part, err = fill(body, buffer[:])
		parts = append(parts, part)
	}
	if err != io.EOF {
		return nil, err
	}
	return bytes.Join(parts, nil), nil
}

// fill reads until buffer is full or body returns an error. [io.ReadFull] would hide whether the
// body has ended or was cut off.
func fill(body io.Reader, buffer []byte) (filled []byte, err error) {
	size := 0
	for size < len(buffer) && err == nil {
		var n int
		n, err = body.Read(buffer[size:])
		size += n
	}
	return buffer[:size], err
}
