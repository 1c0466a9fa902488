package machine

import (
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/concord-kv/concord/kv"
)

// prefixTable maps key prefixes to rules, such as quotas or schemas. No prefix in the table starts
// with another prefix in the table. A table is immutable; the zero value is empty.
type prefixTable[T any] struct {
	prefixes []string // sorted
	rules    []*T
	// filter is a Bloom filter that quickly rules out most keys that match no prefix. Each prefix
	// sets one bit, chosen by a hash of its first bytes.
	filter *[1024]uint64
	// shortest is the length in bytes of the shortest prefix in the table. The Bloom filter hashes
	// only key[:shortest].
	shortest int
}

func newPrefixTable[T any](prefixes []string, rules []*T) prefixTable[T] {
	if len(prefixes) == 0 {
		return prefixTable[T]{}
	}
	t := prefixTable[T]{prefixes: prefixes, rules: rules, filter: new([1024]uint64), shortest: kv.MaxRulePrefix}
	for _, p := range prefixes {
		t.shortest = min(t.shortest, len(p))
	}
	for _, p := range prefixes {
		bit := uint16(hashBytes([]byte(p[:t.shortest])))
		t.filter[bit/64] |= 1 << (bit % 64)
	}
	return t
}

// of returns the rule that applies to key, or nil.
func (t *prefixTable[T]) of(key []byte) *T {
	if t.filter == nil || len(key) < t.shortest {
		return nil
	}
	if bit := uint16(hashBytes(key[:t.shortest])); t.filter[bit/64]&(1<<(bit%64)) == 0 {
		return nil
	}
	for low, high := 0, len(t.prefixes); low < high; {
		middle := (low + high) / 2
		switch p := t.prefixes[middle]; {
		case string(key) < p:
			high = middle
		case hasPrefix(key, p):
			return t.rules[middle]
		default:
			low = middle + 1
		}
	}
	return nil
}

// hasPrefix is like [strings.HasPrefix] for a key, and does not allocate.
func hasPrefix(key []byte, prefix string) bool {
	return len(key) >= len(prefix) && string(key[:len(prefix)]) == prefix
}

// get returns the rule with exactly this prefix, or nil.
func (t *prefixTable[T]) get(prefix string) *T {
	if i, ok := slices.BinarySearch(t.prefixes, prefix); ok {
		return t.rules[i]
	}
	return nil
}

// with returns a table in which prefix has the rule. A nil rule removes the prefix.
func (t *prefixTable[T]) with(prefix string, rule *T) prefixTable[T] {
	prefixes, rules := slices.Clone(t.prefixes), slices.Clone(t.rules)
	i, found := slices.BinarySearch(prefixes, prefix)
	if found {
		prefixes = slices.Delete(prefixes, i, i+1)
		rules = slices.Delete(rules, i, i+1)
	}
	if rule != nil {
		prefixes = slices.Insert(prefixes, i, prefix)
		rules = slices.Insert(rules, i, rule)
	}
	return newPrefixTable(prefixes, rules)
}

// admit checks whether a rule can be stored for the prefix. It returns an error if the prefix is
// invalid or overlaps another one, or if the number of rules would exceed the limit. Error messages
// call the rule by the given noun, such as "quota".
func (t *prefixTable[T]) admit(prefix, noun string, limit int) error {
	if prefix == "" || len(prefix) > kv.MaxRulePrefix || !utf8.ValidString(prefix) {
		return kv.Errorf(kv.InvalidArgument, "the prefix of a %s must be 1 to %d bytes of UTF-8", noun, kv.MaxRulePrefix)
	}
	i, found := slices.BinarySearch(t.prefixes, prefix)
	if found {
		return nil
	}
	for _, other := range t.prefixes[max(i-1, 0):min(i+1, len(t.prefixes))] {
		if strings.HasPrefix(other, prefix) || strings.HasPrefix(prefix, other) {
			return kv.Errorf(kv.FailedPrecondition, "the prefix %q overlaps %q, which has a %s; %[3]ss do not nest", prefix, other, noun)
		}
	}
	if len(t.prefixes) >= limit {
		return kv.Errorf(kv.FailedPrecondition, "the cluster has the maximum of %d %ss", limit, noun)
	}
	return nil
}

func (t *prefixTable[T]) write(s *sectionWriter, rule func(*T)) {
	s.uint(uint64(len(t.prefixes)))
	for i, prefix := range t.prefixes {
		s.string(prefix)
		rule(t.rules[i])
	}
}

func readPrefixTable[T any](s *sectionReader, limit int, rule func(prefix string) *T) prefixTable[T] {
	var t prefixTable[T]
	s.repeat(uint64(limit), func() {
		prefix := string(s.bytes(kv.MaxRulePrefix))
		n := len(t.prefixes)
		outOfOrder := n > 0 && prefix <= t.prefixes[n-1]
		if t.admit(prefix, "rule", limit) != nil || outOfOrder {
			s.failf("invalid prefix %q", prefix)
		}
		t.prefixes = append(t.prefixes, prefix)
		t.rules = append(t.rules, rule(prefix))
	})
	return newPrefixTable(t.prefixes, t.rules)
}
