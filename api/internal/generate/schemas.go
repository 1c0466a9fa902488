package main

import (
	"encoding/json"
	"reflect"
	"slices"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/kv"
)

// schema returns the schema of the JSON encoding of t. For a named struct or slice, it returns a
// reference and adds the schema to g.schemas.
func (g *generator) schema(t reflect.Type) *yaml.Node {
	switch t {
	case reflect.TypeFor[json.RawMessage]():
		return mapping()
	case reflect.TypeFor[time.Time]():
		return mapping("type", "string", "format", "date-time")
	}
	switch kind := t.Kind(); {
	case kind == reflect.Pointer:
		return g.schema(t.Elem())
	case kind == reflect.Bool:
		return mapping("type", "boolean")
	case kind == reflect.String:
		return mapping("type", "string")
	case kind == reflect.Float64:
		return mapping("type", "number")
	case t == reflect.TypeFor[time.Duration](): // its tag can make it a string
		return mapping("type", "integer")
	case kind == reflect.Int64 || kind == reflect.Uint64:
		return mapping("type", "integer", "format", "int64")
	case kind >= reflect.Int && kind <= reflect.Uint64:
		return mapping("type", "integer")
	case kind == reflect.Map:
		return mapping("type", "object", "additionalProperties", g.schema(t.Elem()))
	case kind == reflect.Slice && t.Elem().Kind() == reflect.Uint8:
		return mapping("type", "string", "contentEncoding", "base64")
	case kind == reflect.Slice && t.Name() == "":
		return mapping("type", "array", "items", g.schema(t.Elem()))
	case t.Name() != "" && (kind == reflect.Slice || kind == reflect.Struct):
		g.addSchema(t)
		return mapping("$ref", "#/components/schemas/"+t.Name())
	}
	g.failf("the type %v has no schema", t)
	return mapping()
}

func (g *generator) addSchema(t reflect.Type) {
	if known := g.types[t.Name()]; known != nil {
		if known != t {
			g.failf("the types %v and %v have the same name", known, t)
		}
		return
	}
	g.types[t.Name()] = t
	s := mapping()
	set(g.schemas, t.Name(), s)
	if t.Kind() == reflect.Slice {
		merge(s, mapping("type", "array", "items", oneLine(g.schema(t.Elem()))))
		g.describe(s, g.tag(t, reflect.StructField{Name: "_"}))
		return
	}
	set(s, "type", "object")
	own := reflect.StructField{Name: "_"}
	if t.NumField() > 0 && t.Field(0).Name == "_" {
		own = t.Field(0)
	}
	g.describe(s, g.tag(t, own))
	properties, required := mapping(), []string{}
	for _, f := range g.fields(t) {
		set(properties, f.name, oneLine(g.property(f)))
		if f.required && !slices.Contains(required, f.name) {
			required = append(required, f.name)
		}
	}
	if len(required) > 0 {
		set(s, "required", oneLine(sequence(required...)))
	}
	set(s, "properties", properties)
}

// field is a property of a JSON object.
type field struct {
	name               string
	typ                reflect.Type
	tag                reflect.StructTag
	required, nullable bool
}

// fields returns the JSON fields of a struct, including those of embedded structs. If two fields
// have the same name, the later one overrides the earlier one.
func (g *generator) fields(t reflect.Type) (all []field) {
	for f := range t.Fields() {
		tag := g.tag(t, f)
		name, options, _ := strings.Cut(tag.Get("json"), ",")
		switch pointer := f.Type.Kind() == reflect.Pointer; {
		case !f.IsExported() || name == "-":
		case f.Anonymous && name == "" && pointer:
			for _, inner := range g.fields(f.Type.Elem()) {
				inner.required = false
				all = append(all, inner)
			}
		case f.Anonymous && name == "":
			all = append(all, g.fields(f.Type)...)
		case name == "":
			g.failf("the field %s of %v has no JSON name", f.Name, t)
		default:
			always := !strings.Contains(options, "omit")
			all = append(all, field{name: name, typ: f.Type, tag: tag, required: always, nullable: always && pointer})
		}
	}
	return all
}

func (g *generator) tag(t reflect.Type, f reflect.StructField) reflect.StructTag {
	key := t.String() + "." + f.Name
	delete(g.unused, key)
	return g.extraTags[key] + " " + f.Tag
}

func (g *generator) property(f field) *yaml.Node {
	s := g.schema(f.typ)
	if typ := get(s, "type"); f.nullable && typ != nil {
		set(s, "type", sequence(typ.Value, "null"))
	} else if f.nullable {
		s = mapping("anyOf", sequence(s, mapping("type", "null")))
	}
	g.describe(s, f.tag)
	if at := slices.IndexFunc(s.Content, func(n *yaml.Node) bool { return n.Value == "default" }); at >= 0 {
		value := s.Content[at+1].Value // openapi-typescript would make a property with this keyword required
		s.Content = slices.Delete(s.Content, at, at+2)
		set(s, "description", strings.TrimSpace(f.tag.Get("doc")+" Default: "+value+"."))
	}
	return s
}

// describe adds the JSON Schema keywords from the struct tag "schema", and the description from the
// struct tag "doc", to the schema s.
func (g *generator) describe(s *yaml.Node, tag reflect.StructTag) {
	merge(s, g.keywords(tag.Get("schema")))
	set(s, "description", tag.Get("doc"))
}

// addErrorSchema adds the OpenAPI schema "Error". It lists all values of the JSON field "code". The
// known values of "reason" are listed only as examples.
func (g *generator) addErrorSchema() {
	g.addSchema(reflect.TypeFor[wire.Error]())
	properties := get(get(g.schemas, "Error"), "properties")
	var codes []string
	for code := kv.Internal; code <= kv.Unsupported; code++ {
		codes = append(codes, wire.CodeName(code))
	}
	set(get(properties, "code"), "enum", sequence(codes...))
	reason := get(properties, "reason")
	reason.Style = 0
	set(reason, "examples", sequence(wire.Reasons()...)) // not an enum, so that generated clients accept later reasons
}
