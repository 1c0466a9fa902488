// Package requestbody reads the body of an HTTP request within the memory that the server has
// reserved for it.
package requestbody

import (
	"bytes"
	"io"
)

// maxPart limits the memory that is allocated before its data has arrived.
const maxPart = 64 << 10

// Read returns all bytes of body, whose announced length can be wrong, or -1 if it is unknown.
//
// A body that fails, as at a size limit, costs only the bytes that have arrived, and a complete one
// twice as many. A [bytes.Buffer] would allocate up to four times as many in both cases.
func Read(body io.Reader, announced int64) ([]byte, error) {
	var full [][]byte
	part := make([]byte, 0, min(max(announced, 0), maxPart)+bytes.MinRead) // with room to see the end
	for {
		n, err := body.Read(part[len(part):cap(part)])
		part = part[:len(part)+n]
		switch {
		case err == io.EOF && full == nil:
			return part, nil
		case err == io.EOF:
			return bytes.Join(append(full, part), nil), nil
		case err != nil:
			return nil, err
		case len(part) == cap(part):
			full = append(full, part)
			part = make([]byte, 0, min(2*cap(part), maxPart))
		}
	}
}
