package snapshot

import "io"

// Read reads a complete snapshot file from r, and streams the state machine's data to the callback.
// The callback receives only bytes with a verified checksum. If the file is damaged, Read reports
// the damage instead of the callback's error.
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
