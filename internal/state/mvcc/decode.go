package mvcc

import (
	"encoding/binary"
	"sync/atomic"
	"unsafe"

	"github.com/concord-kv/concord/kv"
)

// decoder decodes chunks of a snapshot into key and version records. Each decoder
// allocates memory from its own pages.
type decoder struct {
	loader   *loader
	keys     bumpAllocator
	versions bumpAllocator

	job       *loadChunk
	rest      []byte // input that is not decoded yet
	key       []byte // previous key of the chunk
	err       error
	largeUsed int // number of large values used
}

func (l *loader) decode() {
	d := &decoder{loader: l}
	d.keys = bumpAllocator{arena: l.s.mem, kind: pageKeys}
	d.versions = bumpAllocator{arena: l.s.mem, kind: pageVersions}
	for job := range l.jobs {
		d.decodeChunk(job)
		close(job.done)
	}
	d.keys.closePage()
	d.versions.closePage()
}

func (d *decoder) fail(format string, args ...any) {
	if d.err == nil {
		d.err = corrupt(format, args...)
	}
}

func (d *decoder) uvarint(what string) uint64 {
	x, n := binary.Uvarint(d.rest)
	if n <= 0 {
		d.fail("%s after key %.64q is not a valid number", what, d.key)
		d.rest = nil
		return 0
	}
	d.rest = d.rest[n:]
	return x
}

func (d *decoder) bytes(n uint64, what string) []byte {
	if n > uint64(len(d.rest)) {
		d.fail("%s of %d bytes after key %.64q extends past the end of its chunk", what, n, d.key)
		n = uint64(len(d.rest))
	}
	b := d.rest[:n]
	d.rest = d.rest[n:]
	return b
}

func (d *decoder) decodeChunk(job *loadChunk) {
	d.job = job
	d.rest = job.payload
	d.key = d.key[:0]
	d.largeUsed = 0
	d.err = nil
	for first := true; len(d.rest) > 0 && d.err == nil; first = false {
		shared := d.uvarint("the length of a shared prefix")
		if shared == entryContinued {
			if !first {
				d.fail("an entry is continued in the middle of a chunk")
				break
			}
			job.continued = d.decodeVersions(0)
			continue
		}
		d.decodeEntry(shared, first)
	}
	if d.err == nil && d.largeUsed != len(job.large) {
		d.fail("%d large values follow a chunk that refers to %d", len(job.large), d.largeUsed)
	}
	job.err = d.err
}

// decodeEntry decodes a key and its versions.
func (d *decoder) decodeEntry(shared uint64, first bool) {
	rest := d.bytes(d.uvarint("the length of a key"), "a key")
	if d.err != nil {
		return
	}
	if shared > uint64(len(d.key)) || shared+uint64(len(rest)) > maxKey || len(rest) == 0 {
		d.fail("invalid key with %d shared and %d additional bytes after key %.64q", shared, len(rest), d.key)
		return
	}
	if !first && shared < uint64(len(d.key)) && d.key[shared] >= rest[0] {
		d.fail("key %.64q follows key %.64q, which is not in ascending order", append(d.key[:shared:shared], rest...), d.key)
		return
	}
	d.key = append(d.key[:shared], rest...)
	s := d.loader.s
	sum := s.hash.sum(d.key)
	r, k := writeKey(&d.keys, d.key, uint32(sum>>32), 0)
	newest := d.decodeVersions(r)
	if d.err != nil {
		return
	}
	k.setNewest(newest)
	if v := s.version(newest); !v.tombstone() {
		d.job.totals.live++
		size := int64(len(d.key)) + v.valueLen()
		d.job.totals.bytes += size
		d.job.totals.history -= v.size() // decodeVersion counted it as history
	}
	d.job.totals.keys++
	d.job.keys = append(d.job.keys, r)
	decodedKeys := s.hash.keys.Add(1)
	if decodedKeys > d.loader.keyBound {
		d.fail("the stream has more keys than the %d in its header", d.loader.keyBound)
		return
	}
	s.hash.insertConcurrently(s.hash.tables.Load().current, sum, r)
}

// decodeVersions decodes the versions of key record r and returns the newest version.
func (d *decoder) decodeVersions(r ref) (newest ref) {
	before := d.loader.rev + 1
	var above version
	for more := true; more && d.err == nil; {
		if len(d.rest) == 0 {
			d.fail("key %.64q has no version", d.key)
			return 0
		}
		flags := d.rest[0]
		d.rest = d.rest[1:]
		more = flags&wireMore != 0
		base := before
		if newest == 0 {
			base = d.loader.rev
		}
		mod := base - kv.Revision(d.uvarint("a revision"))
		switch {
		case d.err != nil:
			return 0
		case mod < 1 || mod >= before:
			d.fail("key %.64q has a version at revision %d, which must be at least 1 and below %d (stream revision %d)",
				d.key, mod, before, d.loader.rev)
			return 0
		case mod < d.loader.compacted && flags&wireTombstone != 0, mod <= d.loader.compacted && more:
			d.fail("key %.64q has a version at revision %d, although it was compacted at revision %d", d.key, mod, d.loader.compacted)
			return 0
		}
		v := d.decodeVersion(flags, mod)
		if d.err != nil {
			return 0
		}
		w := d.loader.s.version(v)
		w.words[1] |= uint64(r)
		if newest == 0 {
			newest = v
		} else {
			above.words[0] |= uint64(v)
		}
		above = w
		before = mod
		d.job.oldest = v
	}
	return newest
}

func (d *decoder) decodeVersion(flags byte, mod kv.Revision) ref {
	f := fields{create: mod, version: 1}
	tombstone := flags&wireTombstone != 0
	const unusedFlag = 1 << 6
	invalidTombstone := tombstone && flags&^(wireTombstone|wireSub|wireMore) != 0
	if invalidTombstone || flags&unusedFlag != 0 {
		d.fail("a version of key %.64q has invalid flags %#x", d.key, flags)
		return 0
	}
	if flags&(wireFirst|wireTombstone) == 0 {
		f.create = mod - kv.Revision(d.uvarint("a create revision"))
		f.version = int64(d.uvarint("a version number"))
		if f.create < 1 || f.create > mod || f.version < 1 {
			d.fail("key %.64q at revision %d has an invalid create revision %d or version %d", d.key, mod, f.create, f.version)
		}
	}
	if flags&wireLease != 0 {
		f.lease = kv.LeaseID(d.uvarint("a lease ID"))
	}
	if flags&wireExpires != 0 {
		f.expires = kv.Time(d.uvarint("an expiry time"))
	}
	if flags&wireSub != 0 {
		f.sub = int64(d.uvarint("a position in a revision"))
		if f.sub < 1 || mod < d.loader.compacted {
			d.fail("key %.64q at revision %d has an invalid position %d in the revision", d.key, mod, f.sub)
		}
	}
	var large *largeValue
	if !tombstone {
		size := d.uvarint("the length of a value")
		if flags&wireLarge == 0 {
			f.value = d.bytes(size, "a value")
		} else {
			large = d.largeValue(size)
			if large != nil {
				f.value = large.bytes
			}
		}
	}
	head, size := encodeHead(&f, mod, tombstone)
	if d.err == nil && (head&flagLarge != 0) != (large != nil) {
		d.fail("a value of %d bytes of key %.64q is stored in the wrong kind of chunk", len(f.value), d.key)
	}
	if d.err != nil {
		return 0
	}
	r := d.writeVersion(head, mod, &f, large)
	d.job.totals.versions++
	d.job.totals.history += size
	if mod >= d.loader.compacted {
		d.addToIndex(mod, f.sub, r)
	}
	return r
}

func (d *decoder) largeValue(size uint64) *largeValue {
	if d.largeUsed == len(d.job.large) || uint64(len(d.job.large[d.largeUsed].bytes)) != size {
		d.fail("the large value of key %.64q with %d bytes does not follow its chunk", d.key, size)
		return nil
	}
	d.largeUsed++
	return &d.job.large[d.largeUsed-1]
}

func (d *decoder) writeVersion(head uint64, mod kv.Revision, f *fields, large *largeValue) ref {
	size := fixedSize(head) + roundUp8(int64(len(f.value)))
	var r ref
	var p unsafe.Pointer
	mem := d.loader.s.mem
	if large != nil {
		at := maxVersionHeader - fixedSize(head)
		r = ref(large.slot)<<offBits | ref(at>>unitShift)
		p = mem.at(r)
		page := mem.info(large.slot)
		page.live = size
		page.maxRev = int64(mod)
	} else {
		r, p = d.versions.alloc(size)
		d.versions.maxRev = max(d.versions.maxRev, int64(mod))
	}
	writeFields(p, head, mod, f)
	*(*uint64)(p) = head
	return r
}

// addToIndex adds a change of a key to the index that finds changes by revision. r points to the
// stored change, and mod is its revision. sub is its position among the changes of that revision,
// starting at 0.
func (d *decoder) addToIndex(mod kv.Revision, sub int64, r ref) {
	if sub > 0 {
		d.job.subs = append(d.job.subs, subChange{rev: mod, sub: sub, ref: r})
		return
	}
	x := &d.loader.s.index
	p := x.slot(mod)
	if p == nil {
		d.loader.mu.Lock()
		p = x.slot(mod)
		if p == nil {
			x.grow(mod)
			p = x.slot(mod)
		}
		d.loader.mu.Unlock()
	}
	if atomic.SwapUint64(p, uint64(r)) != 0 {
		d.fail("revision %d has two first changes, one of them of key %.64q", mod, d.key)
	}
}
