package main

import (
	"cmp"
	"go/types"
	"maps"
	"slices"
)

// recorder collects the lines of a list.
type recorder struct {
	publicNames map[*types.Named]string
	reachable   []*types.Named
	lines       []string
}

// record returns the facts about the shown names, the types that are reachable through them, and
// the shown members of these types.
func record(a api, s shown) []string {
	r := recorder{publicNames: publicNames(a, s)}
	for pkg := range s.packages {
		r.add(pkg, description{text: "package " + a[pkg].Path()})
	}
	for name := range s.names {
		r.add(name, describeObject(a.lookup(name)))
	}
	for i := 0; i < len(r.reachable); i++ { // addType appends further types
		r.addType(r.reachable[i], s.members)
	}
	for _, t := range r.reachable {
		for _, iface := range r.reachable {
			if t != iface && implements(t, iface) {
				r.add(r.name(t), describe("implements", iface))
			}
		}
	}
	slices.Sort(r.lines)
	return slices.Compact(r.lines)
}

func (r *recorder) addType(t *types.Named, members map[string]bool) {
	// A program cannot write a value of a type such as func(*options), so its form is no promise.
	underlying := describeUnderlying(t)
	isOpaque := slices.ContainsFunc(underlying.types, func(t *types.Named) bool { return r.publicNames[t] == "" })
	if !isOpaque {
		r.add(r.name(t), underlying)
	}
	for name := range members {
		if object := member(t, name); object != nil {
			r.add(r.name(t)+"."+name, describeObject(object))
		}
	}
}

func (r *recorder) add(name string, d description) {
	r.lines = append(r.lines, name+" "+d.format(r.name))
	for _, t := range d.types {
		if !slices.Contains(r.reachable, t) {
			r.reachable = append(r.reachable, t)
		}
	}
}

func (r *recorder) name(t *types.Named) string { return cmp.Or(r.publicNames[t], declaredName(t)) }

// publicNames returns one name for each type that programs can spell. Of several names, it prefers
// a shown one, and then the declared one.
func publicNames(a api, s shown) map[*types.Named]string {
	names := map[*types.Named]string{}
	rank := func(t *types.Named, name string) int {
		switch {
		case s.names[name]:
			return 3
		case name == declaredName(t):
			return 2
		case name != "":
			return 1
		}
		return 0
	}
	for _, pkg := range slices.Sorted(maps.Keys(a)) {
		for _, name := range a[pkg].Scope().Names() {
			name = pkg + "." + name
			object, ok := a.lookup(name).(*types.TypeName)
			if !ok {
				continue
			}
			if t, ok := types.Unalias(object.Type()).(*types.Named); ok && rank(t, name) > rank(t, names[t]) {
				names[t] = name
			}
		}
	}
	return names
}
