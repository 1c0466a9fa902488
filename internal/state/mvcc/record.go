package mvcc

import (
	"encoding/binary"
	"math/bits"
	"sync/atomic"
	"unsafe"

	"github.com/concord-kv/concord/kv"
)

// Flags of a version record, in bits 40–47 of its first word.
const (
	flagTombstone = 1 << (40 + iota) // a delete; no create revision, version, lease or value
	flagFirst                        // version 1; no create revision and version
	flagLease
	flagExpires
	flagSub   // not the first change of its revision
	flagLarge // the record has its own page; the value length is a separate word
	flagDead  // the record is not needed any more
	flagList  // a list record instead of a version record
)

// Flags and limits of a key record. keyDead is in the record's first word; the key length and
// keySeparator are in the second word.
const (
	keyLenMask   = 1<<17 - 1
	keySeparator = 1 << 17 // a separator of the tree instead of a key
	keyDead      = 1 << 63 // in the first word
	maxKey       = 64 << 10
)

// maxVersionHeader is the maximum number of bytes before the value in a version record.
const maxVersionHeader = 9 * 8

func roundUp8(n int64) int64 { return (n + 7) &^ 7 }

// version points to one stored version of a key, as an array of 64-bit words. The package comment
// describes the layout.
type version struct{ words *[8]uint64 }

func (s *Store) version(r ref) version { return version{words: (*[8]uint64)(s.mem.at(r))} }

// head returns the first word of the version record: the flags and the reference to the previous
// version. Compaction removes this reference when no reader needs it.
func (v version) head() uint64       { return atomic.LoadUint64(&v.words[0]) }
func (v version) setHead(h uint64)   { atomic.StoreUint64(&v.words[0], h) }
func (v version) prev() ref          { return ref(v.head() & refMask) }
func (v version) setPrev(r ref)      { v.setHead(v.head()&^refMask | uint64(r)) }
func (v version) mod() kv.Revision   { return kv.Revision(v.words[2]) }
func (v version) tombstone() bool    { return v.head()&flagTombstone != 0 }
func (v version) key() ref           { return ref(atomic.LoadUint64(&v.words[1]) & refMask) }
func (v version) setKey(r ref)       { atomic.StoreUint64(&v.words[1], v.words[1]&^refMask|uint64(r)) }
func (v version) word(i int) *uint64 { return (*uint64)(unsafe.Add(unsafe.Pointer(v.words), i*8)) }

type fields struct {
	create  kv.Revision
	version int64
	lease   kv.LeaseID
	expires kv.Time
	sub     int64
	value   []byte // refers to the memory of the page
}

// fixedSize returns the number of bytes before the value in a version record with these flags.
func fixedSize(head uint64) int64 {
	n := int64(3)
	if head&(flagFirst|flagTombstone) == 0 {
		n += 2
	}
	return (n + int64(bits.OnesCount64(head&(flagLease|flagExpires|flagSub|flagLarge)))) * 8
}

func (v version) fields() (f fields) {
	head, at := v.head(), 3
	next := func() uint64 {
		at++
		return *v.word(at - 1)
	}
	switch {
	case head&flagTombstone != 0:
	case head&flagFirst != 0:
		f.create = v.mod()
		f.version = 1
	default:
		f.create = kv.Revision(next())
		f.version = int64(next())
	}
	if head&flagLease != 0 {
		f.lease = kv.LeaseID(next())
	}
	if head&flagExpires != 0 {
		f.expires = kv.Time(next())
	}
	if head&flagSub != 0 {
		f.sub = int64(next())
	}
	n := v.words[1] >> 40
	if head&flagLarge != 0 {
		n = next()
	}
	f.value = unsafe.Slice((*byte)(unsafe.Pointer(v.word(at))), n)
	return f
}

func (v version) valueLen() int64 {
	if head := v.head(); head&flagLarge != 0 {
		return int64(*v.word(int(fixedSize(head)/8) - 1))
	}
	return int64(v.words[1] >> 40)
}

// size returns the size of the record in bytes.
func (v version) size() int64 {
	head := v.head()
	if head&flagList != 0 {
		return 32 + 8*int64(v.words[3])
	}
	return fixedSize(head) + roundUp8(v.valueLen())
}

// prefetchBytes is the maximum number of value bytes that version.prefetch loads.
const prefetchBytes = 512

// prefetch loads the start of the value into the CPU cache by reading one byte of each cache line.
// Prefetching several values in a row lets their cache misses overlap. The returned sum has no
// meaning.
func (v version) prefetch() (sum byte) {
	for at, end := int64(64), min(24+int64(v.words[1]>>40), prefetchBytes); at < end; at += 64 {
		sum += *(*byte)(unsafe.Add(unsafe.Pointer(v.words), at))
	}
	return sum
}

func newRecord(k keyRecord, v version) Record {
	f := v.fields()
	return Record{KeyValue: kv.KeyValue{
		Key: k.bytes(), Value: f.value, CreateRevision: f.create, ModRevision: v.mod(),
		Version: f.version, Lease: f.lease, Expires: f.expires,
	}}
}

// encodeHead computes the header flags and the total size in bytes of the record that stores one
// version of a key.
func encodeHead(f *fields, mod kv.Revision, tombstone bool) (head uint64, size int64) {
	switch {
	case tombstone:
		head |= flagTombstone
	case f.version == 1 && f.create == mod:
		head |= flagFirst
	}
	if f.lease != 0 {
		head |= flagLease
	}
	if f.expires != 0 {
		head |= flagExpires
	}
	if f.sub != 0 {
		head |= flagSub
	}
	size = fixedSize(head) + roundUp8(int64(len(f.value)))
	// Decide whether the record counts as large. Assume the maximum header size, so that the answer
	// stays the same after a restore from a snapshot, which can shrink the header.
	if roundUp8(int64(len(f.value)))+maxVersionHeader >= largeRecord {
		head |= flagLarge
		size += 8
	}
	return head, size
}

// writeFields writes the record of one key version at address p. The caller must then fill in the
// links to other records (the first two 64-bit words).
func writeFields(p unsafe.Pointer, head uint64, mod kv.Revision, f *fields) {
	v, at := version{words: (*[8]uint64)(p)}, 3
	put := func(x uint64) {
		*v.word(at) = x
		at++
	}
	v.words[2] = uint64(mod)
	if head&(flagFirst|flagTombstone) == 0 {
		put(uint64(f.create))
		put(uint64(f.version))
	}
	if head&flagLease != 0 {
		put(uint64(f.lease))
	}
	if head&flagExpires != 0 {
		put(uint64(f.expires))
	}
	if head&flagSub != 0 {
		put(uint64(f.sub))
	}
	v.words[1] = 0
	if head&flagLarge != 0 {
		put(uint64(len(f.value)))
	} else {
		v.words[1] = uint64(len(f.value)) << 40
	}
	if dst := (*byte)(unsafe.Pointer(v.word(at))); dst != unsafe.SliceData(f.value) {
		copy(unsafe.Slice(dst, len(f.value)), f.value)
	}
}

type keyRecord struct{ words *[2]uint64 }

func (s *Store) key(r ref) keyRecord { return keyRecord{words: (*[2]uint64)(s.mem.at(r))} }

// newest returns the newest version of the key. It may belong to a transaction that is not
// committed.
func (k keyRecord) newest() ref     { return ref(atomic.LoadUint64(&k.words[0]) & refMask) }
func (k keyRecord) setNewest(r ref) { atomic.StoreUint64(&k.words[0], uint64(r)) }
func (k keyRecord) hash() uint32    { return uint32(k.words[1] >> 32) }
func (k keyRecord) size() int64     { return 16 + roundUp8(int64(k.words[1]&keyLenMask)) }

func (k keyRecord) bytes() []byte {
	return unsafe.Slice((*byte)(unsafe.Add(unsafe.Pointer(k.words), 16)), k.words[1]&keyLenMask)
}

// writeKey writes a key record. hash contains the upper bits of the key's hash.
func writeKey(b *bumpAllocator, key []byte, hash uint32, flags uint64) (ref, keyRecord) {
	r, p := b.alloc(16 + roundUp8(int64(len(key))))
	k := keyRecord{words: (*[2]uint64)(p)}
	k.words[0] = 0
	k.words[1] = uint64(hash)<<32 | flags | uint64(len(key))
	copy(k.bytes(), key)
	return r, k
}

// fragment returns key[prefix:prefix+8] as a number, padded with zeros if the key is shorter. Tree
// nodes use this number to compare keys. Different keys can have the same fragment.
func fragment(key []byte, prefix int) uint64 {
	if len(key) >= prefix+8 {
		return binary.BigEndian.Uint64(key[prefix:])
	}
	var b [8]byte
	if len(key) > prefix {
		copy(b[:], key[prefix:])
	}
	return binary.BigEndian.Uint64(b[:])
}

func commonPrefixLen(a, b []byte) int {
	n := min(len(a), len(b))
	for i := 0; i < n; i++ {
		if a[i] != b[i] {
			return i
		}
	}
	return n
}

// separator returns the shortest key k with left < k <= right.
func separator(left, right []byte) []byte { return right[:commonPrefixLen(left, right)+1] }
