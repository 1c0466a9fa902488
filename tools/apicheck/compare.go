package main

import (
	"fmt"
	"go/types"
	"regexp"
	"slices"
	"strings"
)

// fact is a line of a list.
type fact struct {
	name string
	kind string
	text string // the line after the name
}

func parseList(list string) (facts []fact, err error) {
	for line := range strings.SplitSeq(strings.TrimSpace(list), "\n") {
		words := strings.Fields(line)
		if len(words) < 3 {
			return nil, fmt.Errorf("the line %q needs a name, a kind and a type", line)
		}
		facts = append(facts, fact{name: words[0], kind: words[1], text: strings.Join(words[1:], " ")})
	}
	return facts, nil
}

// change is a fact of the release that no longer holds.
type change struct {
	name    string
	problem string
}

// comparison follows the types of the release to their current names and packages.
type comparison struct {
	current api
	types   map[string]*types.Named // by their names in the list
	changes []change
}

// compare returns the changes that can break a program that relies on the facts.
func compare(facts []fact, current api) []change {
	c := comparison{current: current, types: map[string]*types.Named{}}
	// Programs spell these names, so they decide which type is which.
	for _, f := range facts {
		if f.kind == "type" {
			c.check(f)
		}
	}
	// Each fact can reveal the current form of further types. The facts that remain at the end are
	// about types that programs can reach only through a reported change.
	facts = slices.DeleteFunc(slices.Clone(facts), func(f fact) bool { return f.kind == "type" })
	for {
		before := len(facts)
		facts = slices.DeleteFunc(facts, c.check)
		if len(facts) == before {
			return c.changes
		}
	}
}

// check compares a fact with the current API. It returns false if the fact is about a type or a
// package that has not been found.
func (c *comparison) check(f fact) bool {
	switch f.kind {
	case "package":
		var now description
		if pkg := c.current[f.name]; pkg != nil {
			now.text = "package " + pkg.Path()
		}
		c.match(f, now)
	case "underlying":
		t := c.types[f.name]
		if t == nil {
			return false
		}
		c.match(f, describeUnderlying(t))
	case "implements":
		name := strings.TrimPrefix(f.text, "implements @")
		t, iface := c.types[f.name], c.types[name]
		if t == nil || iface == nil {
			return false
		}
		if !implements(t, iface) {
			c.changes = append(c.changes, change{name: f.name, problem: f.name + " no longer implements " + name})
		}
	case "field", "method":
		owner, name, _ := strings.CutLast(f.name, ".")
		if c.types[owner] == nil {
			return false
		}
		c.matchObject(f, member(c.types[owner], name))
	default:
		if pkg, _, _ := strings.Cut(f.name, "."); c.current[pkg] == nil {
			return false
		}
		c.matchObject(f, c.current.lookup(f.name))
	}
	return true
}

func (c *comparison) matchObject(f fact, object types.Object) {
	var now description
	if object != nil {
		now = describeObject(object)
	}
	c.match(f, now)
}

// match records a change unless now is the same as f. An empty description means a removal.
func (c *comparison) match(f fact, now description) {
	switch {
	case now.text == "":
		c.changes = append(c.changes, change{name: f.name, problem: f.name + " was removed"})
	case !c.unify(f.text, now):
		problem := fmt.Sprintf("%s has changed from %q to %q", f.name, f.text, now.format(declaredName))
		c.changes = append(c.changes, change{name: f.name, problem: problem})
	}
}

var ownType = regexp.MustCompile(`@([\w/]+\.\w+)`)

// unify reports whether a released text and a description are equal, if each released type stands
// for one current type. It remembers the types that it sees for the first time.
func (c *comparison) unify(released string, now description) bool {
	if ownType.ReplaceAllString(released, "@") != now.text {
		return false
	}
	for i, match := range ownType.FindAllStringSubmatch(released, -1) {
		name := match[1]
		if c.types[name] == nil {
			c.types[name] = now.types[i]
		}
		if c.types[name] != now.types[i] {
			return false
		}
	}
	return true
}
