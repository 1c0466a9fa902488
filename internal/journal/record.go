package journal

import (
	"encoding/binary"
	"slices"

	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

// The format of the records of a block. Numbers are varints, and strings have a length and bytes. A
// record that spans several blocks repeats its head in each.
//
//	record  = head (admin | total change… 0)
//	head    = revision wall time author       differences from the previous record; an empty author repeats the last one
//	change  = bits (1 byte) key [version] [version]                             before and after the revision
//	version = revision-mod mod-create version lease expires size
//
// The values are in the other part of the block, in the same order.
const (
	// The bits of a change.
	changeOmitted = 3      // mask for an index of storedOmissions
	changePrev    = 1 << 2 // the key existed before the revision
	changeNew     = 1 << 3 // the key exists after the revision
	changeMarker  = 1 << 7 // always set, so that the bits differ from endOfChanges

	endOfChanges = 0
)

var storedOmissions = [...]kv.Omission{0, kv.ValueExcluded, kv.ValuePurged, kv.ValueTooLarge}

// record is a decoded journal record. If the record spans several blocks, the struct contains only
// the changes in one block.
type record struct {
	machine.Event
	total   int // number of changes in all blocks
	before  int // number of changes in earlier blocks
	changes []change
}

// change holds the state of one key before (prev) and after (now) a write. prev.Version is 0 if the
// write created the key, and now.Version is 0 if it deleted the key.
type change struct {
	key       []byte
	prev, now version
	omitted   kv.Omission
}

// version is the state of a key before or after a change. Decoding leaves Value empty, because a
// block stores all values in a separate section.
type version struct {
	kv.KeyValue
	// These are the offset and the length of the key's value within the block's section of values.
	at, size int
}

// existing returns nil if the key did not exist.
func (v *version) existing() *kv.KeyValue {
	if v.Version == 0 {
		return nil
	}
	return &v.KeyValue
}

func appendHead(dst []byte, e *machine.Event, author []byte) []byte {
	dst = binary.AppendUvarint(dst, uint64(e.Mark.Revision-e.Prev.Revision))
	dst = binary.AppendVarint(dst, e.Mark.Wall-e.Prev.Wall)
	dst = binary.AppendVarint(dst, int64(e.Mark.Time-e.Prev.Time))
	return appendBytes(dst, author)
}

func appendBytes(dst, b []byte) []byte {
	return append(binary.AppendUvarint(dst, uint64(len(b))), b...)
}

func appendChange(dst []byte, rev kv.Revision, key []byte, prev, now *kv.KeyValue, omitted kv.Omission) []byte {
	at := len(dst)
	dst = appendBytes(append(dst, changeMarker|byte(slices.Index(storedOmissions[:], omitted))), key)
	for i, k := range [...]*kv.KeyValue{prev, now} {
		if k.Version == 0 {
			continue
		}
		dst[at] |= changePrev << i
		size := len(k.Value)
		if omitted != 0 {
			size = 0
		}
		for _, n := range [...]int64{
			int64(rev - k.ModRevision), int64(k.ModRevision - k.CreateRevision), k.Version, int64(k.Lease), int64(k.Expires), int64(size),
		} {
			dst = binary.AppendUvarint(dst, uint64(n))
		}
	}
	return dst
}

// decoder decodes the records of a block. After the first error, all results are zero.
type decoder struct {
	data   []byte
	failed bool
	// These are the read offset in the block's section of values, and the size of that section in
	// bytes.
	values, limit int
}

func (d *decoder) fail() {
	d.data = nil
	d.failed = true
}

func (d *decoder) uint() uint64 {
	if len(d.data) > 0 && d.data[0] < 0x80 {
		return uint64(d.byte())
	}
	n, width := binary.Uvarint(d.data)
	if width <= 0 {
		d.fail()
		return 0
	}
	d.data = d.data[width:]
	return n
}

func (d *decoder) int() int64 {
	n := d.uint()
	return int64(n>>1) ^ -int64(n&1)
}

func (d *decoder) byte() (b byte) {
	if len(d.data) == 0 {
		d.fail()
		return 0
	}
	b = d.data[0]
	d.data = d.data[1:]
	return b
}

func (d *decoder) bytes() (b []byte) {
	n := d.uint()
	if n > uint64(len(d.data)) {
		d.fail()
		return nil
	}
	b = d.data[:n:n]
	d.data = d.data[n:]
	return b
}

func (d *decoder) version(v *version, key []byte, rev kv.Revision) {
	v.Key = key
	v.ModRevision = rev - kv.Revision(d.uint())
	v.CreateRevision = v.ModRevision - kv.Revision(d.uint())
	v.Version = int64(d.uint())
	v.Lease = kv.LeaseID(d.uint())
	v.Expires = kv.Time(d.uint())
	size := d.uint()
	if size > uint64(d.limit-d.values) {
		d.fail()
		return
	}
	v.at = d.values
	v.size = int(size)
	d.values += v.size
}

// decode parses data into b.records. b.header must already be set. The records point into data;
// they are not copies.
func (b *block) decode(series machine.Series, data []byte) (ok bool) {
	h := b.header
	d := decoder{data: data, limit: int(h.values.size)}
	b.records = b.records[:0]
	b.changes = b.changes[:0]
	e := machine.Event{Series: series, Mark: h.prev}
	for len(d.data) > 0 {
		e.Prev = e.Mark
		e.Mark.Seq++
		e.Mark.Revision += kv.Revision(d.uint())
		e.Mark.Wall += d.int()
		e.Mark.Time += kv.Time(d.int())
		if author := d.bytes(); len(author) > 0 {
			e.Author = author
		}
		r := record{Event: e}
		if len(b.records) == 0 {
			r.before = int(h.before)
		}
		if series == machine.Admin {
			r.Admin = d.bytes()
		} else {
			r.total = int(d.uint())
			r.changes = b.decodeChanges(&d, e.Mark.Revision)
		}
		b.records = append(b.records, r)
	}
	if d.failed || len(b.records) == 0 {
		return false
	}
	// Check that h.last identifies the last record that ends in this block. If the block is open,
	// its final record continues in the next block and does not count.
	if h.open() {
		return e.Prev == h.last
	}
	return e.Mark == h.last
}

func (b *block) decodeChanges(d *decoder, rev kv.Revision) []change {
	start := len(b.changes)
	for bits := d.byte(); bits != endOfChanges; bits = d.byte() {
		b.changes = append(b.changes, change{key: d.bytes(), omitted: storedOmissions[bits&changeOmitted]})
		c := &b.changes[len(b.changes)-1]
		if bits&changePrev != 0 {
			d.version(&c.prev, c.key, rev)
		}
		if bits&changeNew != 0 {
			d.version(&c.now, c.key, rev)
		}
	}
	return b.changes[start:]
}
