package main

import (
	"fmt"
	"go/types"
	"strings"
)

// description is the text of a fact, such as "func (@, string) (error)". Each @ stands for a type
// of this module, so the text does not depend on the name or the package of that type.
type description struct {
	text  string
	types []*types.Named // one for each @
}

// format returns the text with a name after each @.
func (d description) format(name func(*types.Named) string) string {
	parts := strings.Split(d.text, "@")
	for i, t := range d.types {
		parts[i+1] = name(t) + parts[i+1]
	}
	return strings.Join(parts, "@")
}

func describe(kind string, t types.Type) description {
	d := description{text: kind + " "}
	d.addType(t)
	return d
}

// describeObject describes a name of a package, a field or a method.
func describeObject(object types.Object) description {
	kind := "type"
	switch object := object.(type) {
	case *types.Const:
		kind = "const"
	case *types.Var:
		kind = "var"
		if object.IsField() {
			kind = "field"
		}
	case *types.Func:
		kind = "func"
		if object.Signature().Recv() != nil {
			kind = "method"
		}
	}
	return describe(kind, object.Type())
}

// describeUnderlying omits the members of a struct or an interface, which have their own facts.
func describeUnderlying(t *types.Named) description {
	switch t.Underlying().(type) {
	case *types.Struct:
		return description{text: "underlying struct"}
	case *types.Interface:
		return description{text: "underlying interface"}
	}
	return describe("underlying", t.Underlying())
}

// member returns the exported field or method of t with this name, or nil.
func member(t *types.Named, name string) types.Object {
	object, _, _ := types.LookupFieldOrMethod(t, true, nil, name)
	return object
}

// implements reports whether t or a pointer to it implements the interface.
func implements(t, iface *types.Named) bool {
	methods, ok := iface.Underlying().(*types.Interface)
	if !ok || t.TypeParams().Len() > 0 || iface.TypeParams().Len() > 0 {
		return false
	}
	return types.Implements(t, methods) || types.Implements(types.NewPointer(t), methods)
}

// addType differs from types.TypeString in that it resolves aliases, and omits the names of
// parameters and type parameters.
func (d *description) addType(t types.Type) {
	switch t := types.Unalias(t).(type) {
	case *types.Named:
		d.addNamed(t)
	case *types.Pointer:
		d.text += "*"
		d.addType(t.Elem())
	case *types.Slice:
		d.text += "[]"
		d.addType(t.Elem())
	case *types.Array:
		d.text += fmt.Sprintf("[%d]", t.Len())
		d.addType(t.Elem())
	case *types.Map:
		d.text += "map["
		d.addType(t.Key())
		d.text += "]"
		d.addType(t.Elem())
	case *types.Chan:
		d.text += map[types.ChanDir]string{types.SendRecv: "chan ", types.SendOnly: "chan<- ", types.RecvOnly: "<-chan "}[t.Dir()]
		d.addType(t.Elem())
	case *types.Signature:
		d.text += "func"
		d.addTuple(t.Params(), t.Variadic())
		if t.Results().Len() > 0 {
			d.text += " "
			d.addTuple(t.Results(), false)
		}
	case *types.TypeParam:
		d.text += fmt.Sprint("T", t.Index())
	case *types.Basic:
		d.text += types.Typ[t.Kind()].Name() // byte and uint8 are one type
	case *types.Interface:
		if t.Empty() {
			d.text += "any"
		} else {
			d.text += t.String()
		}
	default:
		d.text += t.String()
	}
}

func (d *description) addNamed(t *types.Named) {
	if pkg := t.Obj().Pkg(); pkg != nil && strings.HasPrefix(pkg.Path(), module) {
		d.text += "@"
		d.types = append(d.types, t.Origin())
	} else {
		d.text += declaredName(t)
	}
	if t.TypeArgs().Len() == 0 {
		return
	}
	d.text += "["
	for i := range t.TypeArgs().Len() {
		if i > 0 {
			d.text += ", "
		}
		d.addType(t.TypeArgs().At(i))
	}
	d.text += "]"
}

func (d *description) addTuple(tuple *types.Tuple, variadic bool) {
	d.text += "("
	for i := range tuple.Len() {
		if i > 0 {
			d.text += ", "
		}
		t := tuple.At(i).Type()
		if variadic && i == tuple.Len()-1 {
			d.text += "..."
			t = t.(*types.Slice).Elem()
		}
		d.addType(t)
	}
	d.text += ")"
}

// declaredName returns the name of t, after the path of its package. In this module, the path is
// relative.
func declaredName(t *types.Named) string {
	pkg := t.Obj().Pkg()
	switch {
	case pkg == nil:
		return t.Obj().Name()
	case pkg.Path() == module:
		return pkg.Name() + "." + t.Obj().Name()
	}
	return strings.TrimPrefix(pkg.Path(), module+"/") + "." + t.Obj().Name()
}
