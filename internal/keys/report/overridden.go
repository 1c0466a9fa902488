package report

import (
	"cmp"
	"encoding/json"
	"slices"
	"strings"

	"github.com/concord-kv/concord/kv"
)

// overriddenSuffix is appended to a key in [kv.ConfigReader.Keys] if the application overrides that
// key with another one.
//
// Programs of 0.8.0 write and read this suffix, so it cannot become a field.
const overriddenSuffix = "\x00overridden"

// maxOverriddenBytes limits the JSON size of the key list that [MarkOverridden] returns. It is half
// the size limit of the status report ([kv.ConfigReader]) that contains the list.
const maxOverriddenBytes = 8 << 10

// MarkOverridden encodes the keys that an application ignores because other keys take precedence.
// The result goes into [kv.ConfigReader.Keys], and is cut off at maxOverriddenBytes.
func MarkOverridden(keys []kv.KeyValue) (marked []string) {
	newestFirst := func(a, b kv.KeyValue) int { return cmp.Compare(b.ModRevision, a.ModRevision) }
	size := 0
	// Add the newest keys first, because the list may be cut off. A client that has just changed a
	// key may be waiting to learn whether the application uses it.
	for _, k := range slices.SortedStableFunc(slices.Values(keys), newestFirst) {
		element := string(k.Key) + overriddenSuffix
		encoded, _ := json.Marshal(element) // never fails for a string
		size += len(encoded) + len(",")
		if size > maxOverriddenBytes {
			break
		}
		marked = append(marked, element)
	}
	return marked
}

// Overridden returns the configuration keys that an application ignored because other keys took
// precedence. It extracts them from r, the application's report on the configuration that it read
// at r.Revision.
func Overridden(r *kv.ConfigReader) map[string]bool {
	keys := map[string]bool{}
	for _, element := range r.Keys {
		key, isMarked := strings.CutSuffix(element, overriddenSuffix)
		if isMarked {
			keys[key] = true
		}
	}
	return keys
}
