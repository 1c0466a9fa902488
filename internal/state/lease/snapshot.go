package lease

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"

	"github.com/concord-kv/concord/kv"
)

// errMalformed is wrapped by every error of [Read].
var errMalformed = errors.New("malformed lease table")

// maxEntryBytes is the maximum size of an entry in a snapshot of the lease table. An entry has 8
// bytes for a key's lease ID or expiry time, followed by the key.
const maxEntryBytes = 8 + 64<<10

// Write writes the table in the format that [Read] reads:
//
//	table = n lease… attached ttls
//	lease = id (zigzag) TTL deadline generation
//	set   = n (length entry)…                   attached and ttls
//	entry = lease ID or expiry time (8 bytes, big endian) key
//
// n is the number of elements that follow. Numbers are unsigned varints, if no other format is
// given. Leases and entries are sorted, so equal tables have equal encodings.
func (t *Table) Write(w *bufio.Writer) error {
	buf := binary.AppendUvarint(nil, uint64(t.Len()))
	for l := range t.All() {
		buf = binary.AppendVarint(buf, int64(l.ID))
		buf = binary.AppendUvarint(buf, uint64(l.TTL))
		buf = binary.AppendUvarint(buf, uint64(l.Deadline))
		buf = binary.AppendUvarint(buf, l.Generation)
		if _, err := w.Write(buf); err != nil {
			return err
		}
		buf = buf[:0]
	}
	for _, s := range [...]*set{t.attached, t.ttls} {
		if err := s.write(w, buf); err != nil {
			return err
		}
		buf = buf[:0]
	}
	return nil
}

func (s *set) write(w *bufio.Writer, buf []byte) error {
	_, err := w.Write(binary.AppendUvarint(buf, uint64(s.count)))
	s.pages.Scan(func(_ string, p *page) bool {
		if err == nil {
			_, err = w.Write(p.data)
		}
		return err == nil
	})
	return err
}

// Read reads a table that [Table.Write] wrote, and no data after it. It returns an error if the
// entries are not sorted, or if a key is attached to a lease that does not exist.
func Read(r *bufio.Reader) (*Table, error) {
	t := New()
	n, err := binary.ReadUvarint(r)
	if err != nil {
		return nil, fmt.Errorf("%w: read number of leases: %w", errMalformed, err)
	}
	for last := kv.LeaseID(math.MinInt64); n > 0; n-- {
		l, err := readLease(r)
		if err != nil {
			return nil, err
		}
		if l.ID <= last {
			return nil, fmt.Errorf("%w: leases are not sorted: %v follows %v", errMalformed, l.ID, last)
		}
		last = l.ID
		t.insert(l)
	}
	if t.attached, err = readSet(r); err != nil {
		return nil, err
	}
	for e := range t.attached.from("") {
		id := kv.LeaseID(binary.BigEndian.Uint64(e))
		if _, ok := t.leases.Get(id); !ok {
			return nil, fmt.Errorf("%w: a key is attached to lease %v, which does not exist", errMalformed, id)
		}
	}
	t.ttls, err = readSet(r)
	return t, err
}

func readLease(r *bufio.Reader) (Lease, error) {
	id, err := binary.ReadVarint(r)
	var ttl, deadline, generation uint64
	for _, n := range [...]*uint64{&ttl, &deadline, &generation} {
		if err == nil {
			*n, err = binary.ReadUvarint(r)
		}
	}
	if err != nil {
		return Lease{}, fmt.Errorf("%w: read lease: %w", errMalformed, err)
	}
	const maxTime = math.MaxInt64 / 4
	validTTL := ttl != 0 && ttl <= maxTime
	if id == 0 || !validTTL || deadline > maxTime {
		return Lease{}, fmt.Errorf("%w: a lease has an invalid ID, TTL or deadline: ID %d, TTL %d, deadline %d",
			errMalformed, id, ttl, deadline)
	}
	return Lease{ID: kv.LeaseID(id), TTL: int64(ttl), Deadline: kv.Time(deadline), Generation: generation}, nil
}

func readSet(r *bufio.Reader) (*set, error) {
	n, err := binary.ReadUvarint(r)
	if err != nil {
		return nil, fmt.Errorf("%w: read number of keys: %w", errMalformed, err)
	}
	s := newSet()
	var e, last []byte
	for ; n > 0; n-- {
		size, err := binary.ReadUvarint(r)
		if err != nil {
			return nil, fmt.Errorf("%w: read key length: %w", errMalformed, err)
		}
		if size <= 8 || size > maxEntryBytes {
			return nil, fmt.Errorf("%w: invalid key length %d: must be 1 to %d", errMalformed, int64(size)-8, maxEntryBytes-8)
		}
		e = slices.Grow(e[:0], int(size))[:size]
		if _, err := io.ReadFull(r, e); err != nil {
			return nil, fmt.Errorf("%w: read key: %w", errMalformed, err)
		}
		if len(last) > 0 && string(e) <= string(last) {
			return nil, fmt.Errorf("%w: keys are not sorted", errMalformed)
		}
		if first := binary.BigEndian.Uint64(e); first > math.MaxInt64 {
			return nil, fmt.Errorf("%w: a key has an invalid lease ID, or the invalid expiry time %d", errMalformed, first)
		}
		s.appendLast(e)
		e, last = last, e
	}
	return s, nil
}

// appendLast adds an entry that is greater than all others. It leaves a quarter of each page free
// for later inserts.
func (s *set) appendLast(e []byte) {
	s.count++
	_, p, ok := s.pages.Max()
	if !ok {
		p = &page{epoch: s.epoch}
		s.pages.Set("", p)
	} else if len(p.data)+len(e) > pageBytes*3/4 {
		p = &page{epoch: s.epoch}
		s.pages.Set(string(e), p)
	}
	p.data = append(binary.AppendUvarint(p.data, uint64(len(e))), e...)
}
