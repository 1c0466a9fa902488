package series

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"time"

	"github.com/concord-kv/concord/internal/storage/wal"
)

// The format of an upload of log entries, before compression. Integers are little-endian.
//
//	upload = header entry…                       the entries from first to the index of the last mark
//	header = "concord\0log\0" version u32, cluster u64, first u64, count u32, mark…, CRC32C of the header
//	mark   = index u64, state hash u64, Unix time in milliseconds i64
//	entry  = length u32, type u8, term u64, data, checksum u32; see [EntrySum]
//
// The marks are at the start and each entry has a checksum, so the part before any damage is
// usable.
const (
	logMagic      = "concord\x00log\x00"
	logVersion    = 1
	logPrelude    = len(logMagic) + 24
	markSize      = 24
	entryPrelude  = 13
	maxEntryBytes = 1 << 30

	// MaxMarks is the maximum number of [Mark] values (log indexes with their times) in one upload
	// of log entries.
	MaxMarks = 1 << 15
)

var (
	le         = binary.LittleEndian
	castagnoli = crc32.MakeTable(crc32.Castagnoli)

	errVersion = errors.New("a newer version of Concord wrote it; use that version")
)

// Mark is a point in the backups to which the cluster can be restored. It has a log index, and the
// state hash at that index. Writes that started after Mark.Time are not part of this state.
type Mark struct {
	Index, Hash uint64
	Time        time.Time
}

// EntrySum returns the checksum of a log entry. The checksum covers the index, the term, the type
// and the data.
func EntrySum(e *wal.Entry) uint32 {
	const odd = 0x9e3779b97f4a7c15 // a multiplication by an odd number loses no bit
	position := (e.Index*odd+e.Term)*odd + uint64(e.Type)
	return crc32.Update(uint32(position^position>>32), castagnoli, e.Data)
}

// WriteLog writes a backup of the log entries o.First to o.Last to w. The header stores the given
// marks, which map log indexes to times. read(lo, hi) must return the entries in [lo, hi). It may
// stop early, but must return at least the first one.
func WriteLog(w io.Writer, o Object, marks []Mark, read func(lo, hi uint64) ([]wal.Entry, error)) error {
	b := le.AppendUint32([]byte(logMagic), logVersion)
	b = le.AppendUint64(b, uint64(o.Cluster))
	b = le.AppendUint64(b, o.First)
	b = le.AppendUint32(b, uint32(len(marks)))
	for _, m := range marks {
		b = le.AppendUint64(b, m.Index)
		b = le.AppendUint64(b, m.Hash)
		b = le.AppendUint64(b, uint64(m.Time.UnixMilli()))
	}
	if _, err := w.Write(le.AppendUint32(b, crc32.Checksum(b, castagnoli))); err != nil {
		return err
	}
	for next := o.First; next <= o.Last; {
		entries, err := read(next, o.Last+1)
		if err != nil {
			return err
		}
		b = b[:0]
		for i := range entries {
			e := &entries[i]
			b = le.AppendUint32(b, uint32(len(e.Data)))
			b = append(b, e.Type)
			b = le.AppendUint64(b, e.Term)
			b = append(b, e.Data...)
			b = le.AppendUint32(b, EntrySum(e))
		}
		if _, err := w.Write(b); err != nil {
			return err
		}
		next += uint64(len(entries))
	}
	return nil
}

// logReader reads an upload.
type logReader struct {
	marks []Mark // at least one, in the order of their indexes

	in     *bufio.Reader
	next   uint64 // index of the next entry
	buffer bytes.Buffer
}

// newLogReader returns a reader for a Raft log backup. It reads the file header, and checks it
// against the indexes, times and cluster ID that o has from the file name.
func newLogReader(in io.Reader, o Object) (*logReader, error) {
	r := &logReader{in: bufio.NewReader(in), next: o.First}
	b, err := r.fill(logPrelude)
	if err != nil {
		return nil, err
	}
	fields := b[len(logMagic):]
	version := le.Uint32(fields)
	cluster := le.Uint64(fields[4:])
	first := le.Uint64(fields[12:])
	count := int(le.Uint32(fields[20:]))
	switch {
	case !bytes.HasPrefix(b, []byte(logMagic)) || count < 1 || count > MaxMarks:
		return nil, errors.New("it does not start with a valid header")
	case version != logVersion:
		return nil, fmt.Errorf("it has format version %d: %w", version, errVersion)
	}
	b, err = r.fill(count*markSize + 4)
	if err != nil {
		return nil, err
	}
	if crc32.Checksum(b[:len(b)-4], castagnoli) != le.Uint32(b[len(b)-4:]) {
		return nil, errors.New("the header does not match its checksum")
	}
	for b = b[logPrelude:]; len(b) >= markSize; b = b[markSize:] {
		r.marks = append(r.marks, Mark{Index: le.Uint64(b), Hash: le.Uint64(b[8:]), Time: time.UnixMilli(int64(le.Uint64(b[16:])))})
	}
	last := r.marks[count-1]
	sameEntries := cluster == uint64(o.Cluster) && first == o.First && last.Index == o.Last
	sameTimes := r.marks[0].Time.Equal(o.From) && last.Time.Equal(o.To)
	if !sameEntries || !sameTimes {
		return nil, errors.New("its content belongs to another name")
	}
	return r, nil
}

// fill reads n more bytes into the buffer, and returns the whole buffer. The buffer grows only as
// the bytes arrive, so a damaged length cannot cause a large allocation.
func (r *logReader) fill(n int) ([]byte, error) {
	_, err := io.CopyN(&r.buffer, r.in, int64(n))
	if err == io.EOF {
		err = io.ErrUnexpectedEOF
	}
	return r.buffer.Bytes(), err
}

// entry reads the next Raft log entry from the backup file. The entry's Data is valid until the
// next call.
func (r *logReader) entry() (e wal.Entry, err error) {
	r.buffer.Reset()
	b, err := r.fill(entryPrelude)
	if err != nil {
		return e, err
	}
	length := le.Uint32(b)
	if length > maxEntryBytes {
		return e, fmt.Errorf("entry %d has an invalid length", r.next)
	}
	b, err = r.fill(int(length) + 4)
	if err != nil {
		return e, err
	}
	e = wal.Entry{Index: r.next, Type: b[4], Term: le.Uint64(b[5:]), Data: b[entryPrelude : len(b)-4]}
	if EntrySum(&e) != le.Uint32(b[len(b)-4:]) {
		return e, fmt.Errorf("entry %d does not match its checksum", r.next)
	}
	r.next++
	return e, nil
}

// end reads the backup file to its end, which makes the decryption and the decompression verify
// their checksums. It returns an error if any data follows the last log entry.
func (r *logReader) end() error {
	switch _, err := r.in.ReadByte(); err {
	case io.EOF:
		return nil
	case nil:
		return errors.New("it has additional bytes after the last entry")
	default:
		return err
	}
}
