package configfile

import (
	"iter"
	"slices"
	"strings"
)

// Path is the position of a value in nested maps, as a chain of names. It distinguishes {"a": {"b":
// 1}} from {"a/b": 1}, although both values have the key "a/b".
type Path struct {
	parent *Path
	name   string
}

// Names returns the elements of the path, outermost first, such as ["db", "port"]. It returns nil
// if p is nil.
func (p *Path) Names() (names []string) {
	for ; p != nil; p = p.parent {
		names = append(names, p.name)
	}
	slices.Reverse(names)
	return names
}

// role says what a name in the path of a key stands for, such as a map, a value or a list. In
// db/port=1, "db" is a map and "db/port" is a value.
type role uint8

const (
	asValue role = iota
	asNull
	asMap
	asList    // NAME[0]
	asElement // NAME[1]: a part of a list, or of a map with numbers as names
	asPrefix  // log in log.level, which replaces nothing and is not replaced
	roles
)

// outlineOf converts a name that starts with a slash, such as "/api/v1", to ".api.v1". This keeps
// [Merge] from splitting the name into nested maps.
func outlineOf(name string) string {
	if strings.HasPrefix(name, "/") {
		return strings.ReplaceAll(name, "/", ".")
	}
	return name
}

func (e Entry) withOutline(outline string) Entry {
	if outline != e.Key {
		e.outline = outline
	}
	return e
}

// splitName splits a configuration key into its path elements, and yields each with its [role]. For
// example, "a/b" yields "a" as a map and "b" as a value. Brackets, as in "a[b]", are not part of
// the elements.
func splitName(key, separators string) iter.Seq2[string, role] {
	return func(yield func(string, role) bool) {
		lastBracket := -1
		if strings.Contains(separators, "[") {
			lastBracket = strings.LastIndexByte(key, ']')
		}
		for start, inBrackets := 0, false; start <= len(key); {
			if start > 0 && start < lastBracket && key[start] == '[' { // skip the bracket, so that a/[b] equals a[b]
				start++
			}
			end := len(key)
			if i := strings.IndexAny(key[start:], separators); i >= 0 {
				end = start + i
			}
			name, rest := key[start:end], key[end:]
			if inBrackets || start > 0 && start <= lastBracket && key[start-1] == '[' {
				name, inBrackets = strings.TrimSuffix(name, "]"), !strings.Contains(name, "]")
			}
			if inBrackets { // a slash inside brackets, as in a[b/c], does not make a[b] a map
				rest = "."
			}
			start = end + 1
			if !yield(name, roleBefore(rest)) {
				return
			}
		}
	}
}

// roleBefore returns whether a name within a key denotes a map, a list or a value. It decides by
// the text that follows the name. For example, "db" is a map in "db/port", a list in "db[0]", and a
// value in "db".
func roleBefore(rest string) role {
	switch {
	case rest == "":
		return asValue
	case rest[0] == '/':
		return asMap
	case strings.HasPrefix(rest, "[0]"):
		return asList
	case rest[0] == '[' && !strings.HasPrefix(rest, "[]") && strings.HasPrefix(strings.TrimLeft(rest[1:], "0123456789"), "]"):
		return asElement
	}
	return asPrefix
}
