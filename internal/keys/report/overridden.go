package report

import (
	"cmp"
	"encoding/json"
	"slices"
	"strings"

	"github.com/concord-kv/concord/kv"
)

// overriddenSuffix marks an element of [kv.ConfigReader.Keys]: the program reads this key, but uses the value of another key instead.
// A separate field would not work, because members of version 0.4.0 reject reports with unknown fields, and omit such fields in lists.
const overriddenSuffix = "\x00overridden"

// maxOverriddenBytes limits the JSON of the overridden keys to half of the maximum size of a report.
const maxOverriddenBytes = 8 << 10

// MarkOverridden returns the elements for [kv.ConfigReader.Keys] that declare keys as overridden. If not all keys fit into a report, it
// selects the most recently changed ones, because a deployment waits for these.
func MarkOverridden(keys []kv.KeyValue) (marked []string) {
	newestFirst := func(a, b kv.KeyValue) int { return cmp.Compare(b.ModRevision, a.ModRevision) }
	size := 0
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

// Overridden returns the set of keys whose values at r.Revision the program has not received.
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
