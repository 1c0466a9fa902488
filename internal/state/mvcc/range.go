package mvcc

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/concord-kv/concord/kv"
)

// copyBlockSize is the approximate size in bytes of a buffer for copies of keys and values.
const copyBlockSize = 1 << 20

// Range executes r with the semantics of etcd. Count is the number of all keys in the
// range at the requested revision, independent of the limit and the revision bounds; it
// is 0 if NoCount is set. Then the revision bounds, the sort order and the limit are
// applied, in this order. If the sort target is not the key, the default order is
// ascending.
//
// Header.Revision is the view's revision. The caller sets Header.Time. Keys and values
// are copies.
//
// The error is a [kv.CompactedError], [kv.ErrFutureRevision], [kv.ErrClosed] or an error of r.Reserve.
func (v View) Range(r *kv.Range) (kv.RangeResult, error) {
	result := kv.RangeResult{Header: kv.Header{Revision: v.rev}}
	rev := r.Revision
	switch {
	case !v.open:
		return result, kv.ErrClosed
	case rev > v.rev:
		return result, kv.ErrFutureRevision
	case rev <= 0:
		rev = v.rev
	case rev < v.compacted:
		return result, &kv.CompactedError{Compacted: v.compacted}
	}
	s := v.store
	filtered := r.MinMod|r.MaxMod|r.MinCreate|r.MaxCreate != 0
	sorted := r.Sort.By != kv.SortByKey || r.Sort.Order == kv.Descending
	limited := !filtered && !sorted && r.Limit > 0
	counted := false
	if !r.NoCount && len(r.End) > 0 && (r.CountOnly || limited) {
		if result.Count, counted = s.count(r.Key, r.End, rev); counted && r.CountOnly {
			return result, nil
		}
	}
	var all []keyVersion
	s.scan(r.Key, r.End, rev, func(found []keyVersion) bool {
		if !r.NoCount && !counted {
			result.Count += int64(len(found))
		}
		switch {
		case r.CountOnly:
		case filtered:
			for _, f := range found {
				if matchesBounds(r, s.version(f.version)) {
					all = append(all, f)
				}
			}
		case !limited:
			all = append(all, found...)
		default: // one more than the limit, to set More
			if room := r.Limit - int64(len(all)); room < int64(len(found)) {
				found = found[:room+1]
			}
			all = append(all, found...)
			return !r.NoCount && !counted || int64(len(all)) <= r.Limit
		}
		return true
	})
	if sorted {
		s.sort(all, r.Sort)
	}
	if r.Limit > 0 && int64(len(all)) > r.Limit {
		all, result.More = all[:r.Limit], true
	}
	if len(all) == 0 {
		return result, nil
	}
	var err error
	result.KVs, err = s.copyRecords(all, r.KeysOnly, r.Reserve)
	return result, err
}

func matchesBounds(r *kv.Range, v version) bool {
	mod := v.mod()
	if r.MinMod != 0 && mod < r.MinMod || r.MaxMod != 0 && mod > r.MaxMod {
		return false
	}
	if r.MinCreate|r.MaxCreate == 0 {
		return true
	}
	create := v.fields().create
	return (r.MinCreate == 0 || create >= r.MinCreate) && (r.MaxCreate == 0 || create <= r.MaxCreate)
}

// sort sorts a list that is in key order. Keys with equal sort values remain in this order.
func (s *Store) sort(all []keyVersion, by kv.Sort) {
	if by.By == kv.SortByKey {
		slices.Reverse(all)
		return
	}
	compare := func(a, b keyVersion) int {
		x, y := s.version(a.version), s.version(b.version)
		switch by.By {
		case kv.SortByMod:
			return cmp.Compare(x.mod(), y.mod())
		case kv.SortByVersion:
			return cmp.Compare(x.fields().version, y.fields().version)
		case kv.SortByCreate:
			return cmp.Compare(x.fields().create, y.fields().create)
		}
		return bytes.Compare(x.fields().value, y.fields().value)
	}
	if by.Order == kv.Descending {
		slices.SortStableFunc(all, func(a, b keyVersion) int { return compare(b, a) })
		return
	}
	slices.SortStableFunc(all, compare)
}

const (
	// minReserve is the result size in bytes above which copyRecords calls [kv.Range.Reserve].
	minReserve = 16 << 10
	// keyValueSize is the size in bytes of a [kv.KeyValue] without its key and value.
	keyValueSize = 128
)

func (s *Store) resultSize(all []keyVersion, keysOnly bool) int64 {
	size := int64(len(all)) * keyValueSize
	for i := range all {
		rec := newRecord(s.key(all[i].key), s.version(all[i].version))
		size += int64(len(rec.Key))
		if !keysOnly {
			size += int64(len(rec.Value))
		}
	}
	return size
}

// copyRecords copies keys and values out of the store, with one allocation per copyBlockSize bytes.
// For the parameter reserve, see [kv.Range.Reserve].
func (s *Store) copyRecords(all []keyVersion, keysOnly bool, reserve func(int64) error) ([]kv.KeyValue, error) {
	if reserve != nil && len(all) > minReserve/keyValueSize {
		if err := reserve(s.resultSize(all, keysOnly)); err != nil {
			return nil, err
		}
		reserve = nil
	}
	kvs := make([]kv.KeyValue, len(all))
	for from := 0; from < len(all); {
		to, size := from, 0
		for ; to < len(all) && (to == from || size < copyBlockSize); to++ {
			rec := newRecord(s.key(all[to].key), s.version(all[to].version))
			if keysOnly {
				rec.Value = nil
			}
			kvs[to] = rec.KeyValue
			size += len(rec.Key) + len(rec.Value)
		}
		if reserve != nil && (size > minReserve || to < len(all)) {
			if err := reserve(s.resultSize(all, keysOnly)); err != nil {
				return nil, err
			}
			reserve = nil
		}
		copyBytes(kvs[from:to], size, keysOnly)
		from = to
	}
	return kvs, nil
}

// minOwnValue is the minimum size in bytes of a value that is copied separately, with
// [bytes.Clone]. Unlike the built-in function make, bytes.Clone does not first fill the new memory
// with zeros.
const minOwnValue = 32 << 10

func copyBytes(kvs []kv.KeyValue, size int, keysOnly bool) {
	for i := 0; size >= minOwnValue && i < len(kvs); i++ {
		if n := len(kvs[i].Value); n >= minOwnValue {
			size -= n
		}
	}
	buf := make([]byte, 0, size)
	for i := range kvs {
		kvs[i].Key, buf = appendCopy(buf, kvs[i].Key)
		if len(kvs[i].Value) >= minOwnValue {
			kvs[i].Value = slices.Clip(bytes.Clone(kvs[i].Value))
		} else if !keysOnly {
			kvs[i].Value, buf = appendCopy(buf, kvs[i].Value)
		}
	}
}

func appendCopy(buf, b []byte) (copied, rest []byte) {
	n := len(buf)
	buf = append(buf, b...)
	return buf[n:len(buf):len(buf)], buf
}
