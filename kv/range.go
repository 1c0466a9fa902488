package kv

// Range is a request to read keys.
//
// Key and End select the keys:
//   - If End is empty, the range contains only Key.
//   - If End is a single zero byte, the range contains Key and all later keys.
//   - Otherwise the range contains each key k with Key <= k < End.
//
// [Prefix] returns the End for all keys that start with Key.
type Range struct {
	Key, End []byte
	// Revision is the revision to read; 0 means the latest.
	Revision Revision
	// Limit is the maximum number of returned keys, applied after filters and
	// sorting; 0 means no limit.
	Limit int64
	Sort  Sort
	// Bounds for the modification and creation revisions of the returned keys; 0 means
	// no bound. They do not affect [RangeResult.Count].
	MinMod, MaxMod, MinCreate, MaxCreate Revision
	// KeysOnly excludes the values from the result. CountOnly returns no keys, only their number.
	KeysOnly, CountOnly bool
	// NoCount allows the store to return 0 as [RangeResult.Count]. A read with a Limit
	// then does not need to count the rest of the range.
	NoCount bool
	Level   ReadLevel
	// Reserve limits the memory for results; nil means no limit. A member calls it with a number of
	// bytes before it copies a result of more than 16 KiB. An error ends the read. A network client
	// ignores Reserve.
	Reserve func(bytes int64) error
}

// SortTarget is the field by which a range is sorted.
type SortTarget uint8

// The sort targets. Keys with equal values of the sort target are returned in key order.
const (
	SortByKey SortTarget = iota
	SortByVersion
	SortByCreate
	SortByMod
	SortByValue
)

// SortOrder is the direction of a sort.
type SortOrder uint8

// The sort orders. NoSort also means ascending, as in etcd.
const (
	NoSort SortOrder = iota
	Ascending
	Descending
)

// Sort is the order of the keys in a result; the zero value is key order.
type Sort struct {
	By    SortTarget
	Order SortOrder
}

// RangeResult is the result of a [Range].
type RangeResult struct {
	Header
	KVs []KeyValue
	// More is true if the range contains more keys than Limit.
	More bool
	// Count is the number of all keys in the range. The request's limit and its minimum and maximum
	// revisions do not reduce it. It can be 0 if [Range.NoCount] was set.
	Count int64
}

// Prefix returns the [Range.End] that selects all keys that start with prefix. If prefix is empty
// or contains only 0xff bytes, the range has no upper bound. For an empty prefix, set [Range.Key]
// to "\x00": an empty Key is invalid, so that an unset variable never selects all keys.
func Prefix(prefix []byte) []byte {
	for i := len(prefix) - 1; i >= 0; i-- {
		if prefix[i] < 0xff {
			end := append([]byte(nil), prefix[:i+1]...)
			end[i]++
			return end
		}
	}
	return []byte{0}
}

// FromKey reports whether a range with this End has no upper bound.
func FromKey(end []byte) bool { return len(end) == 1 && end[0] == 0 }

// InRange reports whether k is in the range from key to end, see [Range].
func InRange(k, key, end []byte) bool {
	switch {
	case len(end) == 0:
		return string(k) == string(key)
	case string(k) < string(key):
		return false
	default:
		return FromKey(end) || string(k) < string(end)
	}
}

// OverlapsPrefix reports whether the range from key to end can contain a key with the prefix.
func OverlapsPrefix(key, end []byte, prefix string) bool {
	return len(key) >= len(prefix) && string(key[:len(prefix)]) == prefix || InRange([]byte(prefix), key, end)
}
