package mvcc

import (
	"encoding/binary"
	"fmt"
	"io"

	"github.com/concord-kv/concord/kv"
)

// Format of the stream. Numbers with a size (in bytes) are little-endian, all others
// are uvarints:
//
//	header   magic (8), revision (8), compacted revision (8), upper bound of keys (8)
//	chunk    kind (4), number of large values that follow (4), length (8), data
//	...
//	end      a chunk of kind chunkEnd with the number of keys (8) and versions (8)
//
// Each chunk of records can be decoded independently. It contains entries in key order,
// which continues across chunks. An entry consists of:
//
//   - the length of the prefix that the key shares with the previous key in the chunk
//   - the length of the rest of the key, and the rest
//   - the versions of the key, from the newest to the oldest
//
// A version consists of these fields, of which some depend on the flags:
//
//   - flags (1)
//   - the previous version's revision minus this revision; for the first version in a
//     chunk or entry, the stream's revision minus this revision
//   - revision minus create revision, and version; not for first versions and tombstones
//   - lease, expiry time and position in the revision, if flagged
//   - for puts, the length of the value, and the value unless it is large
//
// If the versions of an entry do not fit into a chunk, the entry continues in the next
// chunk. There, the shared length is entryContinued, and the key is omitted. Each large
// value is a separate chunk after the chunk of its record.
//
// The stream contains everything that can be read at the compacted revision and later:
// for each key, the version at the compacted revision and all later versions. If a
// transaction changed a key several times, the stream contains only the last change.
const (
	streamMagic = "ccdmvcc\x01"
	headerSize  = 32
	chunkHeader = 16
	chunkBytes  = 256 << 10
	// maxChunk is the maximum size of a snapshot chunk of records, in bytes. A chunk can exceed
	// chunkBytes by one record. That record has a key of at most maxKey bytes, and a value of less
	// than largeRecord bytes.
	maxChunk = chunkBytes + largeRecord + maxKey + 128
	// entryContinued is larger than any shared length.
	entryContinued = maxKey + 1

	chunkRecords = 1
	chunkLarge   = 2
	chunkEnd     = 3

	wireTombstone = 1 << 0
	wireFirst     = 1 << 1
	wireLease     = 1 << 2
	wireExpires   = 1 << 3
	wireSub       = 1 << 4
	wireLarge     = 1 << 5
	wireMore      = 1 << 7 // another version of the key follows in this chunk
)

type snapshotWriter struct {
	view    View
	w       io.Writer
	written int64

	chunk       []byte   // starts with space for the chunk header
	large       [][]byte // large values that follow the chunk
	previousKey []byte   // previous key in this chunk
	keys        uint64
	versions    uint64
	chains      [leafItems][]ref // versions to write for each key of a leaf, newest first
	err         error

	prefetched byte // prevents the compiler from removing version.prefetch
}

// WriteTo writes all keys of the view with their history, in the format that [Store.Load]
// reads. It uses about half a megabyte of memory.
func (v View) WriteTo(w io.Writer) (int64, error) {
	if !v.open {
		return 0, kv.ErrClosed
	}
	e := &snapshotWriter{view: v, w: w}
	e.chunk = make([]byte, chunkHeader, maxChunk)
	header := append(make([]byte, 0, headerSize), streamMagic...)
	header = binary.LittleEndian.AppendUint64(header, uint64(v.rev))
	header = binary.LittleEndian.AppendUint64(header, uint64(v.compacted))
	// Write an upper bound for the number of keys in the snapshot. The key count of the hash table
	// is such a bound, because the table contains all these keys and possibly newer ones.
	header = binary.LittleEndian.AppendUint64(header, uint64(v.store.hash.keys.Load()))
	e.write(header)
	v.store.tree.walk(nil, []byte{0}, func(b *leafKeys) bool {
		e.collectVersions(b)
		for i, r := range b.refs[:b.n] {
			if len(e.chains[i]) > 0 {
				e.writeKey(v.store.key(r), e.chains[i])
			}
		}
		return e.err == nil
	})
	e.flush()
	end := binary.LittleEndian.AppendUint64(make([]byte, chunkHeader, chunkHeader+16), e.keys)
	end = binary.LittleEndian.AppendUint64(end, e.versions)
	putChunkHeader(end, chunkEnd, 0)
	e.write(end)
	if e.err != nil {
		return e.written, fmt.Errorf("write snapshot: %w", e.err)
	}
	return e.written, nil
}

func putChunkHeader(b []byte, kind, large uint32) {
	binary.LittleEndian.PutUint32(b, kind)
	binary.LittleEndian.PutUint32(b[4:], large)
	binary.LittleEndian.PutUint64(b[8:], uint64(len(b)-chunkHeader))
}

func (e *snapshotWriter) write(b []byte) {
	if e.err == nil {
		n, err := e.w.Write(b)
		e.written += int64(n)
		e.err = err
	}
}

func (e *snapshotWriter) flush() {
	if len(e.chunk) > chunkHeader {
		putChunkHeader(e.chunk, chunkRecords, uint32(len(e.large)))
		e.write(e.chunk)
		for _, value := range e.large {
			var header [chunkHeader]byte
			binary.LittleEndian.PutUint32(header[:], chunkLarge)
			binary.LittleEndian.PutUint64(header[8:], uint64(len(value)))
			e.write(header[:])
			e.write(value)
		}
	}
	e.chunk = e.chunk[:chunkHeader]
	e.large = e.large[:0]
	e.previousKey = nil
}

// collectVersions finds the key versions that the snapshot needs from one tree leaf, and prefetches
// their values.
func (e *snapshotWriter) collectVersions(b *leafKeys) {
	s := e.view.store
	rev := e.view.rev
	compacted := e.view.compacted
	var at [leafItems]ref
	var last [leafItems]kv.Revision // of the versions in e.chains
	for i := range b.n {
		e.chains[i] = e.chains[i][:0]
		at[i] = s.key(b.refs[i]).newest()
	}
	// Each iteration reads one more version of every key. Alternating between the keys lets the CPU
	// overlap the cache misses, which makes a snapshot with many old versions three times as fast.
	for more := true; more; {
		more = false
		for i, r := range at[:b.n] {
			if r == 0 {
				continue
			}
			v := s.version(r)
			mod := v.mod()
			needed := mod <= rev && mod != last[i] // in the view, and the last change of its transaction
			compactedDelete := mod < compacted && v.tombstone()
			if needed && !compactedDelete {
				last[i] = mod
				e.chains[i] = append(e.chains[i], r)
				e.prefetched += v.prefetch()
			}
			at[i] = v.prev()
			if mod <= compacted {
				at[i] = 0
			}
			if at[i] != 0 {
				more = true
			}
		}
	}
}

// writeKey writes the key k and its versions to the snapshot. chain refers to these versions,
// newest first, and must not be empty.
func (e *snapshotWriter) writeKey(k keyRecord, chain []ref) {
	s := e.view.store
	e.keys++
	e.versions += uint64(len(chain))
	key := k.bytes()
	shared := commonPrefixLen(e.previousKey, key)
	e.chunk = binary.AppendUvarint(e.chunk, uint64(shared))
	e.chunk = binary.AppendUvarint(e.chunk, uint64(len(key)-shared))
	e.chunk = append(e.chunk, key[shared:]...)
	e.previousKey = key
	before := e.view.rev
	for i, r := range chain {
		v := s.version(r)
		flags := len(e.chunk)
		e.writeVersion(v, before)
		before = v.mod()
		full := len(e.chunk) >= chunkBytes || len(e.large) >= 16
		switch last := i == len(chain)-1; {
		case !full && !last:
			e.chunk[flags] |= wireMore
		case full:
			e.flush()
			if !last {
				e.chunk = binary.AppendUvarint(e.chunk, entryContinued)
				before = e.view.rev
			}
		}
	}
}

func (e *snapshotWriter) writeVersion(v version, before kv.Revision) {
	head := v.head()
	f := v.fields()
	mod := v.mod()
	var flags byte
	if head&flagTombstone != 0 {
		flags |= wireTombstone
	}
	if head&flagFirst != 0 {
		flags |= wireFirst
	}
	if head&flagLarge != 0 {
		flags |= wireLarge
	}
	at := len(e.chunk)
	b := append(e.chunk, 0)
	b = binary.AppendUvarint(b, uint64(before-mod))
	if head&(flagFirst|flagTombstone) == 0 {
		b = binary.AppendUvarint(b, uint64(mod-f.create))
		b = binary.AppendUvarint(b, uint64(f.version))
	}
	if f.lease != 0 {
		flags |= wireLease
		b = binary.AppendUvarint(b, uint64(f.lease))
	}
	if f.expires != 0 {
		flags |= wireExpires
		b = binary.AppendUvarint(b, uint64(f.expires))
	}
	if f.sub != 0 && mod >= e.view.compacted {
		flags |= wireSub
		b = binary.AppendUvarint(b, uint64(f.sub))
	}
	if head&flagTombstone == 0 {
		b = binary.AppendUvarint(b, uint64(len(f.value)))
		if head&flagLarge != 0 {
			e.large = append(e.large, f.value)
		} else {
			b = append(b, f.value...)
		}
	}
	b[at] = flags
	e.chunk = b
}
