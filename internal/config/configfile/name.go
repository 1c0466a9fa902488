package configfile

import (
	"iter"
	"slices"
	"strings"
)

// Path is the position of a value in nested maps. Unlike a key, it shows which slashes are part of a name.
type Path struct {
	parent *Path
	name   string
}

// Names returns the names from the top level to the value, or nil if p is nil.
func (p *Path) Names() (names []string) {
	for ; p != nil; p = p.parent {
		names = append(names, p.name)
	}
	slices.Reverse(names)
	return names
}

// A role is the use that a key makes of one name in its path, for example as a map, a value or a list. In a/b=1, the name a is a map and
// a/b is a value.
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

// outlineOf returns the form of a name that [Merge] compares. If the name starts with a slash, its slashes become dots. The
// name /api/v1 then does not make /api a map, just as log.level does not make log a map.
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

// splitName yields the names in a key, without brackets, and the role of each.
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

// roleBefore returns the [role] of one name in the path of a key, for example map or value. rest is the part of the key that follows this
// name.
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
