package keyschema

import (
	"encoding/json"
	"errors"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/google/jsonschema-go/jsonschema"

	"github.com/concord-kv/concord/internal/config/configfile"
)

type generator struct{ *rand.Rand }

func pick[T any](g generator, choices ...T) T { return choices[g.IntN(len(choices))] }

func (g generator) name() string { return pick(g, "a", "a", "b", "b", "cc", "a/d") }

func (g generator) file(depth int) map[string]any {
	out := map[string]any{}
	for range g.IntN(4) {
		out[g.name()] = g.value(depth - 1)
	}
	return out
}

func (g generator) value(depth int) any {
	switch n := g.IntN(6); {
	case depth > 0 && n < 2:
		return g.file(depth)
	case depth > 0 && n == 2:
		return []any{g.value(depth - 1), g.value(depth - 1)}[:g.IntN(3)]
	}
	return pick[any](g, nil, true, false, 0, 1, 2.5, "", "1", "a", "true", "[]", "{}")
}

func (g generator) schema(depth int) any {
	if depth == 0 {
		return pick[any](g, true, false, map[string]any{"type": pick(g, "string", "integer", "number", "boolean", "null", "array", "object")})
	}
	out, sub := map[string]any{}, func() any { return g.schema(g.IntN(depth)) }
	for range 1 + g.IntN(3) {
		switch g.IntN(10) {
		case 0, 1:
			out[pick(g, "properties", "properties", "patternProperties", "dependentSchemas")] = map[string]any{g.name(): sub(), g.name(): sub()}
		case 2:
			out[pick(g, "allOf", "anyOf", "oneOf", "prefixItems")] = []any{sub(), sub()}
		case 3, 4:
			out[pick(g, "not", "additionalProperties", "unevaluatedProperties", "propertyNames", "items", "contains", "unevaluatedItems")] = sub()
		case 5:
			out["if"], out[pick(g, "then", "else")] = sub(), sub()
		case 6:
			out["required"] = []string{g.name()}
		case 7:
			out[pick(g, "minimum", "maximum", "minLength", "maxLength", "minItems", "maxItems", "minProperties", "maxProperties")] = g.IntN(3)
			if out["minimum"] != nil || out["maximum"] != nil { // without a type, a bound also applies to the text "1"
				out["type"] = []string{"string", "number", "boolean", "null", "array", "object"}
			}
		case 8:
			out["enum"] = []any{g.value(1), g.value(1)}
		case 9:
			out["dependentRequired"] = map[string]any{g.name(): []string{g.name()}}
		}
	}
	return out
}

// The library judges whole files. A valid file must pass, unless a name with a slash is refused. An
// invalid file must fail, unless it is valid with converted values. The file as one JSON value must
// get exactly the library's verdict.
func TestVerdictsOfLibrary(t *testing.T) {
	for seed := range uint64(1000) {
		g := generator{rand.New(rand.NewPCG(seed, 0))}
		document, _ := json.Marshal(map[string]any{"type": "object", "$ref": "#/$defs/a", "$defs": map[string]any{"a": g.schema(4)}})
		var parsed jsonschema.Schema
		parseErr := json.Unmarshal(document, &parsed)
		reference, err := parsed.Resolve(nil)
		if err := errors.Join(parseErr, err); err != nil {
			t.Fatal(err)
		}
		s := mustCompile(t, string(document))
		for range 10 {
			file := g.file(3)
			text, _ := json.Marshal(file)
			invalid := reference.Validate(file)
			if got := s.CheckPut("", text); (got == nil) != (invalid == nil) {
				t.Fatalf("seed %d: %s\n%s: got %v, want %v", seed, document, text, got, invalid)
			}
			got := s.CheckAll(documentOf(t, text))
			refused := strings.Contains(string(text), "/") && slices.ContainsFunc(got, func(v Violation) bool { return v.Rule == RuleName })
			valid := func(v any) bool { return reference.Validate(v) == nil }
			if invalid == nil && got != nil && !refused || invalid != nil && got == nil && !slices.ContainsFunc(conversions(file), valid) {
				t.Fatalf("seed %d: %s\n%s: got %v, want %v", seed, document, text, got, invalid)
			}
		}
	}
}

// conversions returns v with all combinations of scalars that have the same text.
func conversions(v any) []any {
	switch v := v.(type) {
	case []any:
		return []any{v}
	case map[string]any:
		all := []any{v}
		for name, child := range v {
			others := conversions(child)[1:]
			for _, m := range all {
				for _, other := range others {
					changed := maps.Clone(m.(map[string]any))
					changed[name] = other
					all = append(all, changed)
				}
			}
		}
		return all
	case nil:
		return []any{nil, ""}
	case string:
		var other any
		if v != "" && json.Unmarshal([]byte(v), &other) != nil {
			return []any{v}
		}
		return []any{v, other}
	}
	text, _ := json.Marshal(v)
	return []any{v, string(text)}
}

func documentOf(t *testing.T, text []byte) Document {
	t.Helper()
	file, err := configfile.Parse(configfile.JSON, text)
	if err != nil {
		t.Fatal(err)
	}
	d := Document{Keys: map[string]Key{}, Complete: true}
	for _, e := range file.Entries {
		k := Key{Name: e.Key, Value: e.Value, Path: e.Path.Names()}
		if e.List {
			k.Type = List
		} else if e.Text {
			k.Type = Text
		}
		d.Keys[e.Key] = k
	}
	for _, m := range file.EmptyMaps {
		d.EmptyMaps = append(d.EmptyMaps, Key{Name: strings.Join(m.Names(), "/"), Path: m.Names()})
	}
	return d
}
