package snapshot

import (
	"fmt"
	"io"
	"os"

	"github.com/concord-kv/concord/internal/storage/vfs"
)

// Reader reads the state of one snapshot. It must not be used concurrently.
type Reader struct {
	file   vfs.File
	name   string
	header fileHeader
	totals totals // content of the end record

	decoder *decoder // created by the first Read
	rest    []byte   // unread data of the current chunk
	err     error    // result of Read after rest was returned
}

// NewReader returns a Reader for a snapshot file that no [Store] manages, such as a backup. It
// verifies the file's header and its final record.
func NewReader(f vfs.File, name string) (*Reader, error) {
	size, err := f.Size()
	if err != nil {
		return nil, fmt.Errorf("read snapshot %s: %w", name, err)
	}
	sectors := vfs.SectorReader{File: f}
	header, _, err := readHeader(io.NewSectionReader(sectors, 0, size), name)
	if err != nil {
		return nil, err
	}
	at := size - endSize
	if at < header.length {
		return nil, &CorruptError{File: name, Offset: size, Reason: "the file is truncated"}
	}
	var b [endSize]byte
	if err := readFull(io.NewSectionReader(sectors, at, endSize), b[:], name, at); err != nil {
		return nil, err
	}
	t, ok := parseEnd(header.crc, b[:])
	if !ok {
		const reason = "the end record does not match its checksum: the file is truncated, extended or damaged"
		return nil, &CorruptError{File: name, Offset: at, Reason: reason}
	}
	if !t.endsAt(at, header) {
		reason := fmt.Sprintf("the end record states %d chunks and %d bytes, which does not match the file size", t.chunks, t.bytes)
		return nil, &CorruptError{File: name, Offset: at, Reason: reason}
	}
	header.meta.Size = int64(t.bytes)
	return &Reader{name: name, header: header, totals: t, file: f}, nil
}

// endsAt reports whether the last chunk of a snapshot file ends at the given offset, according to
// the counts in t and the file header.
func (t totals) endsAt(offset int64, header fileHeader) bool {
	// Check t.bytes and t.chunks first, so that the sum below cannot overflow.
	chunkSize := uint64(header.chunkSize)
	if t.bytes > uint64(offset) || t.chunks != (t.bytes+chunkSize-1)/chunkSize {
		return false
	}
	return header.length+int64(t.chunks*chunkHeaderSize+t.bytes) == offset
}

func openReader(fs vfs.FS, path string) (*Reader, error) {
	f, err := fs.OpenFile(path, os.O_RDONLY)
	if err != nil {
		return nil, err
	}
	r, err := NewReader(f, path)
	if err != nil {
		_ = f.Close()
		return nil, err
	}
	return r, nil
}

// Meta returns the metadata of the snapshot.
func (r *Reader) Meta() Meta { return r.header.meta }

func (r *Reader) newDecoder(raw io.Writer) (*decoder, error) {
	size := r.header.length + int64(r.totals.chunks*chunkHeaderSize+r.totals.bytes) + endSize
	return newDecoder(io.NewSectionReader(vfs.SectorReader{File: r.file}, 0, size), r.name, raw)
}

// Read implements io.Reader for the state. It returns only verified bytes, and io.EOF
// only if the complete file is valid.
func (r *Reader) Read(p []byte) (int, error) {
	if r.decoder == nil && r.err == nil {
		r.decoder, r.err = r.newDecoder(nil)
	}
	for len(r.rest) == 0 {
		if r.err != nil {
			return 0, r.err
		}
		if len(p) == 0 {
			return 0, nil
		}
		r.rest, r.err = r.decoder.next()
	}
	n := copy(p, r.rest)
	r.rest = r.rest[n:]
	return n, nil
}

// Close closes the file.
func (r *Reader) Close() error { return r.file.Close() }

// verify checks all checksums of the snapshot file. If the writer raw is not nil, verify also
// copies the file to it.
func (r *Reader) verify(raw io.Writer) (Meta, error) {
	d, err := r.newDecoder(raw)
	if err != nil {
		return Meta{}, err
	}
	return d.readAll()
}
