package snapshot

import "io"

// Read reads a complete snapshot file from a stream, and passes the state to the function read. That
// function receives only verified bytes. Damage of the file takes precedence over the error of read.
func Read(r io.Reader, read func(state io.Reader) error) (Meta, error) {
	d, err := newDecoder(r, "", nil)
	if err != nil {
		return Meta{}, err
	}
	state := &Reader{decoder: d}
	readErr := read(state)
	if _, err := io.Copy(io.Discard, state); err != nil {
		return Meta{}, err
	}
	if err := d.expectEOF(); err != nil {
		return Meta{}, err
	}
	m := d.header.meta
	m.Size = int64(d.totals.bytes)
	return m, readErr
}
