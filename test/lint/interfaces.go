package lint

import (
	"go/types"
	"strconv"
)

// findImplementations returns the methods of this module that implement an interface, as
// DIRECTORY.TYPE.METHOD. It checks the interfaces declared in the given packages, and the built-in
// interface "error".
func findImplementations(packages []*types.Package) map[string]bool {
	interfaces := []*types.Interface{types.Universe.Lookup("error").Type().Underlying().(*types.Interface)}
	concrete := map[string]types.Type{}
	for _, p := range packages {
		dir, ours := ownImport(strconv.Quote(p.Path()))
		for _, name := range p.Scope().Names() {
			object, ok := p.Scope().Lookup(name).(*types.TypeName)
			if !ok {
				continue
			}
			named, ok := object.Type().(*types.Named)
			if !ok || named.TypeParams().Len() > 0 {
				continue
			}
			if i, ok := named.Underlying().(*types.Interface); ok {
				interfaces = append(interfaces, i)
			} else if ours && named.NumMethods() > 0 {
				concrete[dir+"."+name] = types.NewPointer(named)
			}
		}
	}
	found := map[string]bool{}
	for name, typ := range concrete {
		for _, i := range interfaces {
			if types.Implements(typ, i) {
				for method := range i.Methods() {
					found[name+"."+method.Name()] = true
				}
			}
		}
	}
	return found
}
