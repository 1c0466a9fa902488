package mvcc

import (
	"bytes"
	"cmp"
	"math"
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
// The error is a [kv.CompactedError], [kv.ErrFutureRevision], [kv.ErrClosed] or an error of
// r.Reserve.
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
	counted := r.NoCount
	if !counted && countsFromTree(r) {
		result.Count, counted = s.count(r.Key, r.End, rev)
		if counted && r.CountOnly {
			return result, nil
		}
	}
	most, reserve := math.MaxInt, r.Reserve
	if reserve != nil {
		most = maxUnreservedKeys
	}
	var err error
	found := s.find(r, rev, !counted, nil, most)
	if len(found.keys) > most {
		if found, err = s.findMany(r, rev, !counted); err != nil {
			return result, err
		}
		reserve = nil
	}
	result.More = found.more
	if !counted {
		result.Count += found.scanned
	}
	if len(found.keys) == 0 {
		return result, nil
	}
	if isSorted(r) {
		s.sort(found.keys, r.Sort)
	}
	result.KVs, err = s.copyRecords(found.keys, r.KeysOnly, reserve)
	return result, err
}

// countsFromTree reports whether a range request should get its key count from [Store.count], to
// avoid scanning the whole range.
func countsFromTree(r *kv.Range) bool {
	if len(r.End) == 0 {
		return false
	}
	endsAtLimit := r.Limit > 0 && !isFiltered(r) && !isSorted(r)
	return r.CountOnly || endsAtLimit
}

// maxUnreservedKeys is the maximum number of keys that a read can list before it has reserved
// memory for its result.
const maxUnreservedKeys = 1 << 15

func isFiltered(r *kv.Range) bool { return r.MinMod|r.MaxMod|r.MinCreate|r.MaxCreate != 0 }
func isSorted(r *kv.Range) bool   { return r.Sort.By != kv.SortByKey || r.Sort.Order == kv.Descending }

// selection contains the keys that a range read has found, before [Store.sort] puts them into the
// requested order.
type selection struct {
	keys    []keyVersion
	more    bool // the limit has excluded keys
	scanned int64
}

// find appends the keys that match r to buffer. It stops early once their number exceeds the limit
// "most".
func (s *Store) find(r *kv.Range, rev kv.Revision, countAll bool, buffer []keyVersion, most int) selection {
	out := selection{keys: buffer}
	filtered := isFiltered(r)
	sorted := isSorted(r)
	s.scan(r.Key, r.End, rev, func(found []keyVersion) bool {
		out.scanned += int64(len(found))
		switch {
		case r.CountOnly, out.more && !sorted:
		case filtered:
			for _, f := range found {
				if matchesBounds(r, s.version(f.version)) {
					out.keys = append(out.keys, f)
				}
			}
		default:
			out.keys = append(out.keys, found...)
		}
		if !sorted || int64(len(out.keys)/2) > r.Limit {
			s.applyLimit(&out, r)
		}
		// Counting and sorting need the whole range, even after r.Limit is reached.
		needsRest := countAll || sorted || !out.more
		return len(out.keys) <= most && needsRest
	})
	if len(out.keys) <= most {
		s.applyLimit(&out, r)
	}
	return out
}

// applyLimit keeps only the first r.Limit keys in the requested sort order. It is safe to call
// during a scan: finding more keys cannot bring a dropped key back into the result.
func (s *Store) applyLimit(found *selection, r *kv.Range) {
	excess := int64(len(found.keys)) - r.Limit
	switch {
	case r.Limit <= 0 || excess <= 0:
		return
	case r.Sort.By != kv.SortByKey:
		s.sort(found.keys, r.Sort)
	case r.Sort.Order == kv.Descending:
		copy(found.keys, found.keys[excess:])
	}
	found.keys = found.keys[:r.Limit]
	found.more = true
}

// findMany is like [Store.find], but for any number of keys.
func (s *Store) findMany(r *kv.Range, rev kv.Revision, countAll bool) (selection, error) {
	// Let only one read at a time build a long list of keys. This bounds memory use, because a read
	// reserves the memory for its list only after building it.
	s.longList.Lock()
	defer s.longList.Unlock()
	var size int64
	if r.Limit <= 0 && !isFiltered(r) {
		size, _ = s.count(r.Key, r.End, rev) // if the count fails, the list grows as needed
	}
	found := s.find(r, rev, countAll, make([]keyVersion, 0, size), math.MaxInt)
	return found, r.Reserve(s.resultSize(found.keys, r.KeysOnly))
}

func matchesBounds(r *kv.Range, v version) bool {
	if !inBounds(v.mod(), r.MinMod, r.MaxMod) {
		return false
	}
	if r.MinCreate|r.MaxCreate == 0 {
		return true
	}
	return inBounds(v.fields().create, r.MinCreate, r.MaxCreate)
}

// inBounds reports whether lowest <= rev <= highest. A bound of 0 does not apply.
func inBounds(rev, lowest, highest kv.Revision) bool {
	tooLow := lowest != 0 && rev < lowest
	tooHigh := highest != 0 && rev > highest
	return !tooLow && !tooHigh
}

// sort puts the results of a range read into the requested order. Results that compare as equal
// remain in key order.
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
		for ; to < len(all) && size < copyBlockSize; to++ {
			rec := newRecord(s.key(all[to].key), s.version(all[to].version))
			if keysOnly {
				rec.Value = nil
			}
			kvs[to] = rec.KeyValue
			size += len(rec.Key) + len(rec.Value)
		}
		large := size > minReserve || to < len(all)
		if reserve != nil && large {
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
