package machine

import (
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/concord-kv/concord/kv"
)

// prefixTable maps prefixes that do not contain each other to rules. It is immutable; the zero value is empty.
type prefixTable[T any] struct {
	prefixes []string // sorted
	rules    []*T
	// filter has a bit for the hash of the first shortest bytes of each prefix. Most other keys then need no search.
	filter   *[1024]uint64
	shortest int
}

func newPrefixTable[T any](prefixes []string, rules []*T) prefixTable[T] {
	if len(prefixes) == 0 {
		return prefixTable[T]{}
	}
	t := prefixTable[T]{prefixes, rules, new([1024]uint64), kv.MaxRulePrefix}
	for _, p := range prefixes {
		t.shortest = min(t.shortest, len(p))
	}
	for _, p := range prefixes {
		bit := uint16(hashBytes([]byte(p[:t.shortest])))
		t.filter[bit/64] |= 1 << (bit % 64)
	}
	return t
}

// of returns the rule whose prefix key has, or nil.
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
		case len(key) >= len(p) && string(key[:len(p)]) == p:
			return t.rules[middle]
		default:
			low = middle + 1
		}
	}
	return nil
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
		prefixes, rules = slices.Delete(prefixes, i, i+1), slices.Delete(rules, i, i+1)
	}
	if rule != nil {
		prefixes, rules = slices.Insert(prefixes, i, prefix), slices.Insert(rules, i, rule)
	}
	return newPrefixTable(prefixes, rules)
}

// admit returns an error unless prefix can have a rule. noun names a rule, and limit is their maximum number.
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
		if n := len(t.prefixes); t.admit(prefix, "rule", limit) != nil || n > 0 && prefix <= t.prefixes[n-1] {
			s.failf("invalid prefix %q", prefix)
		}
		t.prefixes, t.rules = append(t.prefixes, prefix), append(t.rules, rule(prefix))
	})
	return newPrefixTable(t.prefixes, t.rules)
}
