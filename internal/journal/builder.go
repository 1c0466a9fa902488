package journal

import (
	"bytes"
	"encoding/binary"
	"errors"
	"math"
	"os"
	"slices"

	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/internal/sys/bounds"
	"github.com/concord-kv/concord/kv"
)

var errRecordTooLarge = errors.New("a revision is larger than its share of the journal")

// builder appends records to a segment file. After the first error, it writes no more blocks.
type builder struct {
	j    *Journal
	file vfs.File
	// The field "written" describes the blocks that are already in the file. Its [extent] can be
	// outdated; call [builder.snapshot] for a current description.
	written segment
	// maxSize is the maximum size of the file in bytes. A record that would exceed it fails with
	// errRecordTooLarge.
	maxSize int64
	// skipCompression turns compression off to speed up writing. It is set while the journal (the
	// change history on disk) lags far behind the state machine.
	skipCompression bool
	err             error
	// firstTime is the time of the first record, according to the cluster's replicated clock.
	firstTime kv.Time
	// unsynced is true if the file has changed since the last sync.
	unsynced bool

	// The open block, which is not in the file yet.
	header          header
	records, values []byte
	author          []byte        // of the last record in the block
	compressors     [2]compressor // indexed by recordsPart and valuesPart
	out             []byte        // buffer for the encoded block

	// The record that is being added.
	event       *machine.Event
	total       int  // number of its changes
	changes     int  // number of the changes that were already added
	headWritten bool // the open block contains the head of the record
}

// newBuilder creates a new segment file, and returns its builder. prev identifies the record that
// precedes the first record of the segment.
func (j *Journal) newBuilder(id uint64, series machine.Series, prev machine.Mark) (*builder, error) {
	if err := j.makeDir(); err != nil {
		return nil, err
	}
	name := segmentName(series, id, j.lastNumber.Add(1))
	f, err := j.fs.OpenFile(j.path(name), os.O_RDWR|os.O_CREATE|os.O_EXCL)
	if err != nil {
		return nil, err
	}
	b := &builder{j: j, file: f, written: segment{id: id, series: series, name: name, index: new(index)}, maxSize: math.MaxInt64}
	b.startBlock(prev)
	return b, nil
}

func (b *builder) startBlock(prev machine.Mark) {
	b.header = header{extent: extent{prev: prev, last: prev, minWall: math.MaxInt64}, offset: b.written.size}
	for i := range b.header.low {
		b.header.low[i] = 0xff
	}
	b.records = b.records[:0]
	b.values = b.values[:0]
	b.author = b.author[:0]
	b.headWritten = false
}

// last returns the sequence number, the revision and the timestamps of the last complete journal
// record in the segment.
func (b *builder) last() machine.Mark { return b.header.last }

// full reports whether the current segment file can take no more records. size is the size limit of
// a segment in bytes.
func (b *builder) full(size int64) bool {
	w := &b.written
	indexFull := w.index == nil || w.index.entries >= maxEntries
	return w.size >= size || len(w.headers) >= bounds.JournalFileBlocks.Or(maxBlocks) || indexFull
}

// has reports whether b contains the whole record with the sequence number seq.
func (b *builder) has(seq uint64) bool { return b.prev().Seq < seq && seq <= b.last().Seq }

// blockFull reports whether the block that is being built in memory is large enough to be written
// to the file.
func (b *builder) blockFull() bool {
	return len(b.records)+len(b.values) >= bounds.JournalBlockBytes.Or(blockBytes)
}

// addAdmin appends a record of the series Admin.
func (b *builder) addAdmin(e *machine.Event) {
	b.begin(e, 0)
	b.writeHead()
	b.records = appendBytes(b.records, e.Admin)
	b.endRecord(nil)
}

// begin starts a record for the event e, which has total changes of keys. The caller must then call
// addChange once for each change, and must not modify e before the last of these calls.
func (b *builder) begin(e *machine.Event, total int) {
	if len(b.written.headers) == 0 && len(b.records) == 0 {
		b.firstTime = e.Mark.Time
	}
	b.event = e
	b.total = total
	b.changes = 0
	b.headWritten = false
}

// writeHead appends the head of the current record to the block that is being built. The head says
// who made the change, when, and at which revision.
func (b *builder) writeHead() {
	e, h := b.event, &b.header
	if len(b.records) == 0 {
		h.before = uint32(b.changes)
	}
	h.top = e.Mark.Revision
	h.minWall = min(h.minWall, e.Mark.Wall)
	h.maxWall = max(h.maxWall, e.Mark.Wall)
	author := e.Author
	if bytes.Equal(author, b.author) {
		author = nil
	} else {
		b.author = append(b.author[:0], author...)
	}
	b.records = appendHead(b.records, e, author)
	b.headWritten = true
}

// addChange adds one key change to the history record that is being built. To leave out the old and
// the new value, pass the reason as a nonzero [kv.Omission]. That reason is then stored in place of
// the values.
func (b *builder) addChange(key []byte, prev, now *kv.KeyValue, omitted kv.Omission) {
	if b.err != nil {
		return
	}
	size := int64(len(prev.Value) + len(now.Value))
	if omitted != 0 {
		size = 0
	}
	if b.written.size+size > b.maxSize {
		b.dropRecord()
		return
	}
	if !b.headWritten {
		b.writeHead()
		b.records = binary.AppendUvarint(b.records, uint64(b.total))
	}
	b.records = appendChange(b.records, b.event.Mark.Revision, key, prev, now, omitted)
	b.indexKey(key)
	var large [][]byte // values that are written directly, without a copy in b.values
	switch {
	case omitted != 0:
	case size > blockBytes:
		large = [][]byte{prev.Value, now.Value}
	default:
		b.values = append(append(b.values, prev.Value...), now.Value...)
	}
	b.changes++
	switch {
	case b.changes == b.total:
		b.records = append(b.records, endOfChanges)
		b.endRecord(large)
	case large != nil || b.blockFull(): // the record continues in the next block
		b.records = append(b.records, endOfChanges)
		b.writeBlock(large)
	}
}

// dropRecord abandons the current record because it is too large. It writes the current block, and
// sets b.err so that the builder accepts no further records.
func (b *builder) dropRecord() {
	b.closeRecord()
	b.writeBlock(nil)
	if b.err == nil {
		b.err = errRecordTooLarge
	}
}

// closeRecord abandons a partly written journal record by writing its end marker early. Readers
// ignore such a record.
func (b *builder) closeRecord() {
	if b.headWritten && b.changes < b.total {
		b.records = append(b.records, endOfChanges)
		b.headWritten = false
	}
}

// indexKey extends the key range in the header of the current block to include key, and adds key to
// the index of the segment.
func (b *builder) indexKey(key []byte) {
	h := &b.header
	bound := boundOf(key)
	if bound.less(&h.low) {
		h.low = bound
	}
	if h.high.less(&bound) {
		h.high = bound
	}
	b.addToIndex(key, len(b.written.headers))
}

// addToIndex records that a block contains the key. If the index is full, the segment continues
// without an index.
func (b *builder) addToIndex(key []byte, block int) {
	if b.written.index == nil {
		return
	}
	added := b.written.index.add(key, block)
	if !added {
		b.written.index = nil
	}
}

func (b *builder) endRecord(large [][]byte) {
	b.header.last = b.event.Mark
	if large != nil || b.blockFull() {
		b.writeBlock(large)
	}
}

// writeBlock writes the current block to the file, unless the block is empty. The values in "large"
// were too big to copy into the block's buffer, and are written after the buffered values.
func (b *builder) writeBlock(large [][]byte) {
	if b.err != nil || len(b.records) == 0 {
		return
	}
	h := &b.header
	var records, values [][]byte
	records, h.records = b.compressors[recordsPart].pack([][]byte{b.records}, b.skipCompression)
	values, h.values = b.compressors[valuesPart].pack(append([][]byte{b.values}, large...), b.skipCompression)
	b.out = append(h.append(b.out[:0], b.written.id), records[0]...)
	if large == nil {
		b.out = append(b.out, values[0]...)
		values = nil
	}
	offset := h.offset
	b.unsynced = true
	for _, piece := range append([][]byte{b.out}, values...) {
		_, b.err = b.file.WriteAt(piece, offset)
		if b.err != nil {
			return
		}
		offset += int64(len(piece))
	}
	b.written.headers = append(b.written.headers, *h)
	b.written.size = offset
	b.startBlock(h.last)
}

// sync writes the buffered records to the segment file, and syncs the file to disk.
func (b *builder) sync() {
	b.writeBlock(nil)
	if b.unsynced {
		b.unsynced = false
		b.err = errors.Join(b.err, b.file.Sync(), b.j.fs.SyncDir(b.j.dir))
	}
}

// snapshot returns an immutable description of the segment, or nil if the segment has no block. If
// withTail is true, the description includes a copy of the block that is still being built in
// memory.
func (b *builder) snapshot(withTail bool) *segment {
	s := b.written
	if s.index != nil {
		s.index = new(*s.index)
	}
	if withTail && len(b.records) > 0 {
		h := b.header
		h.values.size = uint32(len(b.values))
		s.headers = append(slices.Clone(s.headers), h)
		s.tail = &[2][]byte{recordsPart: slices.Clone(b.records), valuesPart: append([]byte{}, b.values...)}
	}
	if len(s.headers) == 0 {
		return nil
	}
	s.summarize(s.headers)
	return &s
}

// finish writes the footer of the segment file, closes the file, and returns the segment. If the
// file has no complete record, finish removes it and returns a nil segment. After an error, the
// returned segment can lack its newest records and its footer.
func (b *builder) finish() (*segment, error) {
	b.writeBlock(nil)
	w := &b.written
	// Remove the last blocks of the file if no record ends in them. They contain only the start of
	// a record that was never completed.
	for n := len(w.headers); n > 0 && w.headers[n-1].prev == w.headers[n-1].last; n-- {
		w.size = w.headers[n-1].offset
		w.headers = w.headers[:n-1]
	}
	s := b.snapshot(false)
	if s == nil {
		return nil, errors.Join(b.err, b.file.Close(), b.j.fs.Remove(b.j.path(w.name)))
	}
	// Sync the blocks before the footer is written. When the member starts, it trusts a segment
	// with a footer without verifying its blocks.
	err := errors.Join(b.file.Truncate(w.size), b.file.Sync(), b.j.fs.SyncDir(b.j.dir))
	if err == nil {
		err = b.writeFooter(s)
	}
	return s, errors.Join(b.err, err, b.file.Close())
}

// writeFooter appends the footer, and changes s to describe a sealed segment. The footer needs no
// sync: if a power failure loses it, loadSegment finds the blocks by their headers.
func (b *builder) writeFooter(s *segment) error {
	footer := make([]byte, 0, len(s.headers)*headerSize)
	for i := range s.headers {
		footer = s.headers[i].append(footer, s.id)
	}
	if s.index != nil {
		footer = s.index.append(footer)
	}
	trailerStart := len(footer)
	indexSize := trailerStart - len(s.headers)*headerSize
	le := binary.LittleEndian
	footer = le.AppendUint64(footer, uint64(s.size))
	footer = le.AppendUint32(footer, uint32(len(s.headers)))
	footer = le.AppendUint32(footer, uint32(indexSize))
	footer = le.AppendUint32(footer, checksum(s.id, footer[trailerStart:]))
	footer = append(footer, trailerMagic...)
	if _, err := b.file.WriteAt(footer, s.size); err != nil {
		return errors.Join(err, b.file.Truncate(s.size))
	}
	s.footer = s.size
	s.indexSize = int64(indexSize)
	s.blocks = len(s.headers)
	s.size += int64(len(footer))
	s.headers = nil
	s.index = nil
	return nil
}

// prev identifies the record that precedes the first record of the segment.
func (b *builder) prev() machine.Mark {
	if len(b.written.headers) > 0 {
		return b.written.headers[0].prev
	}
	return b.header.prev
}
