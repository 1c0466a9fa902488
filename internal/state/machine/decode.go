package machine

import (
	"encoding/binary"
	"errors"
	"time"

	"github.com/concord-kv/concord/kv"
)

var (
	errTruncated = errors.New("the data is truncated")
	errTrailing  = errors.New("unexpected data after the last field of the command")
	errRange     = errors.New("a number is too large")
	errUnknown   = errors.New("unknown kind or flag")
	errNegative  = &kv.Error{Code: kv.InvalidArgument, Message: "a number is negative"}
)

// decoder decodes a command. After the first error, all decoded values are zero.
// Decoded byte slices share the memory of the command.
type decoder struct {
	data []byte
	// err is set if this program cannot decode the command. The member must then stop.
	err error
	// rejected is the error for a well-formed command that exceeds a limit. Such a command does not
	// stop the member, because all members reject it with the same error.
	rejected error
	// upload contains the transaction's large values, which were replicated in pieces before the
	// transaction itself. It is nil if any piece is missing.
	upload []byte
	// uploadIncomplete is true if the command refers to a large value that was uploaded separately,
	// and [decoder.upload] lacks some or all of its bytes.
	uploadIncomplete bool
}

// fail records that the command cannot be decoded; see the field err.
func (d *decoder) fail(err error) {
	if d.err == nil && d.rejected == nil {
		d.err = err
		d.data = nil
	}
}

// reject stops decoding a well-formed command that exceeds a limit. The command fails with err, but
// the member keeps running.
func (d *decoder) reject(err error) {
	if d.err == nil && d.rejected == nil {
		d.rejected = err
		d.data = nil
	}
}

// end returns the first error that occurred during decoding, or nil. Call it after decoding the
// whole command, because leftover bytes are an error too.
func (d *decoder) end() error {
	if len(d.data) > 0 {
		d.fail(errTrailing)
	}
	if d.rejected != nil {
		return d.rejected
	}
	return d.err
}

func (d *decoder) byte() byte {
	if len(d.data) == 0 {
		d.fail(errTruncated)
		return 0
	}
	b := d.data[0]
	d.data = d.data[1:]
	return b
}

func (d *decoder) uint() uint64 {
	if len(d.data) > 0 && d.data[0] < 0x80 { // most numbers are short lengths
		return uint64(d.byte())
	}
	n, w := binary.Uvarint(d.data)
	if w <= 0 {
		d.fail(errTruncated)
		return 0
	}
	d.data = d.data[w:]
	return n
}

// atMost decodes a number. If the number is greater than limit, the command is rejected with the
// error err.
func (d *decoder) atMost(limit uint64, err error) int64 {
	n := d.uint()
	if n > limit {
		d.reject(err)
		return 0
	}
	return int64(n)
}

// int decodes a zigzag number.
func (d *decoder) int() int64 {
	u := d.uint()
	return int64(u>>1) ^ -int64(u&1)
}

func (d *decoder) take(n uint64) []byte {
	if n > uint64(len(d.data)) {
		d.fail(errTruncated)
		return nil
	}
	b := d.data[:n:n]
	d.data = d.data[n:]
	return b
}

func (d *decoder) bytes() []byte { return d.take(d.uint()) }

// count decodes the length of a list whose elements have at least minBytes bytes each.
// It rejects a length that does not fit into the remaining data, so that a damaged
// length cannot cause a large allocation.
func (d *decoder) count(minBytes int) int {
	n := d.uint()
	if n > uint64(len(d.data)/minBytes) {
		d.fail(errTruncated)
		return 0
	}
	return int(n)
}

// ttl decodes a duration in milliseconds.
func (d *decoder) ttl() time.Duration {
	return time.Duration(d.atMost(uint64(kv.MaxTTL/time.Millisecond), kv.ErrTTLTooLarge)) * time.Millisecond
}

func (d *decoder) requestID(flags byte) (id kv.RequestID) {
	if flags&flagRequestID != 0 {
		copy(id.Client[:], d.take(uint64(len(id.Client))))
		id.Seq = d.uint()
		if id.Seq == 0 {
			d.fail(errRange)
		}
	}
	return id
}

func (d *decoder) uploadID() (id UploadID) {
	copy(id[:], d.take(uint64(len(id))))
	return id
}

func (d *decoder) branches(t *kv.Txn, depth int) {
	if depth > MaxDepth {
		d.reject(kv.Errorf(kv.InvalidArgument, "transactions are nested too deeply: at most %d levels are allowed", MaxDepth))
		return
	}
	t.Compare = t.Compare[:0]
	for n := d.count(5); n > 0 && d.err == nil; n-- {
		t.Compare = append(t.Compare, kv.Compare{})
		d.compare(&t.Compare[len(t.Compare)-1])
	}
	for _, ops := range [...]*[]kv.Op{&t.Success, &t.Failure} {
		*ops = (*ops)[:0]
		for n := d.count(3); n > 0 && d.err == nil; n-- {
			*ops = append(*ops, kv.Op{})
			d.op(&(*ops)[len(*ops)-1], depth)
		}
	}
}

func (d *decoder) compare(c *kv.Compare) {
	c.Target = kv.CompareTarget(d.byte())
	c.Relation = kv.Relation(d.byte())
	withEnd := d.byte()
	if c.Target > kv.CompareLease || c.Relation > kv.NotEqual || withEnd > 1 {
		d.fail(errUnknown)
	}
	c.Key = d.bytes()
	if withEnd == 1 {
		c.End = d.bytes()
	}
	if c.Target == kv.CompareValue {
		c.Value = d.bytes()
	} else {
		c.Number = d.int()
	}
}

func (d *decoder) op(op *kv.Op, depth int) {
	op.Kind = kv.OpKind(d.byte())
	switch op.Kind {
	case kv.OpPut:
		d.put(op)
	case kv.OpDelete:
		bits := d.byte()
		if bits&^(bitPrev|bitEnd) != 0 {
			d.fail(errUnknown)
		}
		op.PrevKV = bits&bitPrev != 0
		op.Key = d.bytes()
		if bits&bitEnd != 0 {
			op.End = d.bytes()
		}
	case kv.OpRange:
		op.Range = new(kv.Range)
		d.rangeOp(op.Range)
	case kv.OpTxn:
		op.Txn = new(kv.Txn)
		d.branches(op.Txn, depth+1)
	default:
		d.fail(errUnknown)
	}
}

func (d *decoder) put(op *kv.Op) {
	bits := d.byte()
	if bits&bitEnd != 0 {
		d.fail(errUnknown)
	}
	op.Kind = kv.OpPut
	op.PrevKV = bits&bitPrev != 0
	op.IgnoreValue = bits&bitIgnoreValue != 0
	op.IgnoreLease = bits&bitIgnoreLease != 0
	op.Key = d.bytes()
	if bits&bitUploaded == 0 {
		op.Value = d.bytes()
	} else {
		op.Value = d.uploadedValue()
	}
	if bits&bitLease != 0 {
		op.Lease = kv.LeaseID(d.int())
	}
	if bits&bitTTL != 0 {
		op.TTL = d.ttl()
	}
	if bits&bitExpires != 0 {
		op.Expires = d.expires()
	}
}

func (d *decoder) expires() kv.Time {
	t := kv.Time(d.uint())
	if t <= 0 {
		d.fail(errUnknown)
	}
	return t
}

func (d *decoder) uploadedValue() []byte {
	offset, n := d.uint(), d.uint()
	if have := uint64(len(d.upload)); offset > have || n > have-offset {
		d.uploadIncomplete = true
		return nil
	}
	return d.upload[offset : offset+n : offset+n]
}

func (d *decoder) rangeOp(r *kv.Range) {
	bits := d.uint()
	if bits >= rangeMaxCreate<<1 {
		d.fail(errUnknown)
	}
	r.Key = d.bytes()
	if bits&rangeEnd != 0 {
		r.End = d.bytes()
	}
	r.KeysOnly = bits&rangeKeysOnly != 0
	r.CountOnly = bits&rangeCountOnly != 0
	number := func(bit uint64) int64 { // a number whose bit is not set is 0, and is not encoded
		if bits&bit == 0 {
			return 0
		}
		return d.int()
	}
	r.Revision = kv.Revision(number(rangeRevision))
	r.Limit = number(rangeLimit)
	sort := number(rangeSort)
	r.MinMod = kv.Revision(number(rangeMinMod))
	r.MaxMod = kv.Revision(number(rangeMaxMod))
	r.MinCreate = kv.Revision(number(rangeMinCreate))
	r.MaxCreate = kv.Revision(number(rangeMaxCreate))
	r.Sort = kv.Sort{By: kv.SortTarget(sort >> 2 & 0xff), Order: kv.SortOrder(sort & 3)}
	if sort < 0 || sort>>2 > int64(kv.SortByValue) || r.Sort.Order > kv.Descending {
		d.fail(errUnknown)
	}
}

func (d *decoder) expire() (term kv.Term, leases []ExpiredLease, keys []ExpiredKey) {
	term = kv.Term(d.uint())
	for n := d.count(2); n > 0 && d.err == nil; n-- {
		leases = append(leases, ExpiredLease{ID: kv.LeaseID(d.int()), Generation: d.uint()})
	}
	for n := d.count(2); n > 0 && d.err == nil; n-- {
		keys = append(keys, ExpiredKey{Key: d.bytes(), ModRevision: kv.Revision(d.uint())})
	}
	return term, leases, keys
}
