package auth

import (
	"cmp"
	"slices"

	"github.com/concord-kv/concord/kv"
)

// grants is the union of the permissions of a user or access token.
type grants struct {
	root        bool
	rights      uint8      // bit 1<<r is set for each [kv.Right] r except AnyUser
	read, write []interval // merged: sorted, and neither overlapping nor adjacent
}

// interval contains the keys from begin up to but not including end. An empty end
// means all keys from begin on.
type interval struct{ begin, end string }

// endsBefore reports whether the interval has an end, and this end is less than key.
func (i interval) endsBefore(key string) bool { return i.end != "" && i.end < key }

// intervalOf returns the keys of a permission.
func intervalOf(p *kv.Permission) interval {
	switch begin := string(p.Key); {
	case len(p.End) == 0:
		return interval{begin: begin, end: begin + "\x00"}
	case kv.FromKey(p.End):
		return interval{begin: begin, end: ""}
	default:
		return interval{begin: begin, end: string(p.End)}
	}
}

// computeGrants returns the union of the roles' permissions and the directly granted ones (own).
// Unknown roles allow nothing; root and the built-in roles are always known.
func (t *Tables) computeGrants(roles []string, own []kv.Permission) *grants {
	g := &grants{}
	g.add(own)
	for _, name := range roles {
		if name == kv.RootName {
			return &grants{root: true}
		}
		if right, ok := builtInRoles[name]; ok {
			g.rights |= 1 << right
		}
		if r := t.findRole(name); r != nil {
			g.add(r.permissions)
		}
	}
	g.read = mergeIntervals(g.read)
	g.write = mergeIntervals(g.write)
	return g
}

func (g *grants) add(list []kv.Permission) {
	for i := range list {
		p := &list[i]
		if p.Access != kv.WriteAccess {
			g.read = append(g.read, intervalOf(p))
		}
		if p.Access != kv.ReadAccess {
			g.write = append(g.write, intervalOf(p))
		}
	}
}

// grantsCache maps a list of roles to their combined permissions. Users with the same roles thus
// share one copy of the permissions.
type grantsCache map[string]*grants

func (c grantsCache) grantsFor(t *Tables, roles []string) *grants {
	var key []byte
	for _, name := range roles {
		key = appendString(key, name) // with its length, because a name may contain any byte
	}
	if c[string(key)] == nil {
		c[string(key)] = t.computeGrants(roles, nil)
	}
	return c[string(key)]
}

// mergeIntervals sorts the list, and joins overlapping and adjacent intervals.
func mergeIntervals(list []interval) []interval {
	slices.SortFunc(list, func(a, b interval) int { return cmp.Or(cmp.Compare(a.begin, b.begin), cmp.Compare(a.end, b.end)) })
	merged := list[:0]
	for _, next := range list {
		last := len(merged) - 1
		if last < 0 || merged[last].endsBefore(next.begin) {
			merged = append(merged, next)
			continue
		}
		if next.end == "" || merged[last].endsBefore(next.end) {
			merged[last].end = next.end
		}
	}
	return slices.Clip(merged)
}

// covers reports whether the sorted, merged intervals in list contain the key range [key, end). If
// this range is empty, covers checks only the single key.
func covers(list []interval, key, end []byte) bool {
	low, high := 0, len(list) // binary search for the first interval that begins after key
	for low < high {
		mid := int(uint(low+high) >> 1)
		if list[mid].begin <= string(key) {
			low = mid + 1
		} else {
			high = mid
		}
	}
	if low == 0 {
		return false
	}
	switch last := list[low-1].end; {
	case last == "":
		return true
	case last <= string(key):
		return false
	case len(end) == 0:
		return true
	default:
		return !kv.FromKey(end) && string(end) <= last
	}
}
