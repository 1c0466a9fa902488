package keyschema

import (
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/google/jsonschema-go/jsonschema"
)

func mustCompileStrict(t *testing.T, document string) *Schema {
	t.Helper()
	s, err := CompileMode([]byte(document), true)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// stored returns keys such as "a=1 b/c=2" as a member sees them: without types.
func stored(keys string) Document {
	d := Document{Keys: map[string]Key{}}
	for put := range strings.FieldsSeq(keys) {
		name, text, _ := strings.Cut(put, "=")
		d.Keys[name] = Key{Name: name, Value: []byte(text)}
	}
	return d
}

// verdict returns the violations for which a member rejects a write of all keys of d.
func verdict(s *Schema, d Document) string {
	all := s.CheckAll(d)
	for _, name := range slices.Sorted(maps.Keys(d.Keys)) {
		if v := s.CheckPut(name, d.Keys[name].Value); v != nil && !slices.Contains(all, *v) {
			all = append(all, *v)
		}
	}
	var out []string
	for _, v := range all {
		out = append(out, v.Name+":"+v.Rule)
	}
	return strings.Join(out, " ")
}

const (
	ifTLS      = `"if": {"properties": {"tls": {"const": true}}, "required": ["tls"]}`
	textV      = `{"properties": {"v": {"type": "string"}}}`
	smallV     = `{"properties": {"v": {"type": "integer", "maximum": 10}}}`
	tlsVersion = `{"properties": {"tls": {"type": "boolean"}}, ` + ifTLS + `, "then": {"properties": {"v": {"enum": ["1.2", "1.3"]}}}}`
)

func TestOtherKeysSelectTheType(t *testing.T) {
	for name, c := range map[string]struct {
		schema string
		want   map[string]string // violations by keys
	}{
		"boolean": {tlsVersion, map[string]string{"tls=true v=1.2": "", "tls=true v=1.4": "v:enum", "tls=false v=1.4": ""}},
		"all texts": {`{` + ifTLS + `, "then": ` + textV + `}`, map[string]string{
			"tls=true v=1234": "", "tls=true v=": "", "tls=true v=null": "", "tls=true v=false": "", "tls=true v=[1]": "", "tls=true v={}": "",
		}},
		"rule of the other branch": {`{` + ifTLS + `, "then": ` + textV + `, "else": ` + smallV + `}`, map[string]string{
			"tls=true v=11": "", "tls=false v=11": "v:maximum", "tls=false v=10": "", "tls=false v=x": "v:type",
		}},
		"several types": {
			`{"properties": {"v": {"type": ["string", "integer"], "maximum": 10}}, ` + ifTLS + `, "then": ` + textV + `}`,
			map[string]string{"tls=true v=11": "", "tls=false v=11": "v:maximum", "tls=false v=x": ""},
		},
		"several types in a branch": {
			`{` + ifTLS + `, "then": {"properties": {"v": {"anyOf": [{"type": "string"}, {"type": "integer", "maximum": 10}]}}}}`,
			map[string]string{"tls=true v=11": "v:maximum", "tls=true v=10": ""},
		},
		"oneOf": {
			`{"oneOf": [{"properties": {"kind": {"const": 1}, "a": {"type": "string"}, "b": {"type": "integer"}, "c": {"type": "string"}}},
				{"properties": {"kind": {"const": 2}, "a": {"type": "integer", "maximum": 10}, "b": {"type": "string"}}}]}`,
			map[string]string{"kind=1 a=11 b=2 c=3": "", "kind=2 a=1 b=2 c=3": "", "kind=2 a=11 b=2": "a:oneOf", "kind=1 a=1 b=x": ":oneOf"},
		},
		"dependency": {`{"dependentSchemas": {"tls": ` + textV + `}}`, map[string]string{"tls=1 v=1": ""}},
		"other map": {
			`{"if": {"properties": {"a": {"required": ["tls"]}}}, "then": {"properties": {"b": ` + textV + `}}}`,
			map[string]string{"a/tls=1 b/v=1": ""},
		},
		"text in the condition": {
			`{"if": {"properties": {"v": {"const": "2"}}}, "then": {"required": ["a"]}, "else": {"required": ["b"]}}`,
			map[string]string{"v=2 a=x": "", "v=2 b=x": "", "v=2": "b:required", "v=3 a=x": "b:required"},
		},
		"corrected selector": {
			`{"dependentSchemas": {"tls": {"properties": {"kind": {"type": "string"}}}},
				"if": {"properties": {"kind": {"type": "integer"}}}, "then": ` + textV + `, "else": ` + smallV + `}`,
			map[string]string{"tls=true kind=1 v=1": ""},
		},
		"one type per key": {`{"dependentSchemas": {"a": ` + textV + `, "b": ` + smallV + `}}`, map[string]string{"a=x b=x v=1": "v:type"}},
	} {
		s := mustCompileStrict(t, c.schema)
		for keys, want := range c.want {
			if got := verdict(s, stored(keys)); got != want {
				t.Errorf("%s, %s: got %q, want %q", name, keys, got, want)
			}
		}
	}
}

// 'schema ls' also checks the keys of a schema that is not strict, and 'dump' needs their types.
func TestStoredKeysGetTheSelectedType(t *testing.T) {
	d := stored("tls=true v=1.2")
	for _, s := range []*Schema{mustCompile(t, tlsVersion), mustCompileStrict(t, tlsVersion)} {
		if got := s.CheckAll(d); got != nil {
			t.Errorf("strict %t: violations %v", s.strict, got)
		}
		if got, want := s.Types(d), (map[string]Type{"v": Text}); !maps.Equal(got, want) {
			t.Errorf("strict %t: types are %v, want %v", s.strict, got, want)
		}
	}
}

func TestManyWrongGuessesStayWithinTheLimits(t *testing.T) {
	var keys strings.Builder
	for i := range 1000 {
		fmt.Fprintf(&keys, "%d/tls=true %[1]d/v=1.2 ", i)
	}
	s := mustCompileStrict(t, `{"additionalProperties": `+tlsVersion+`}`)
	if got := s.CheckAll(stored(keys.String())); got != nil {
		t.Errorf("%d violations, the first is %v", len(got), got[0])
	}
}

// In these schemas, a key selects one type for each other key. The library judges the file with its
// types. Without them, a valid file must pass, and an invalid one only with converted values.
func TestStrictVerdictsOfLibrary(t *testing.T) {
	for seed := range uint64(300) {
		g := generator{rand.New(rand.NewPCG(seed, 0))}
		document, _ := json.Marshal(g.selectingSchema())
		var parsed jsonschema.Schema
		if err := json.Unmarshal(document, &parsed); err != nil {
			t.Fatal(err)
		}
		reference, err := parsed.Resolve(nil)
		if err != nil {
			t.Fatal(err)
		}
		valid := func(v any) bool { return reference.Validate(v) == nil }
		s := mustCompileStrict(t, string(document))
		for range 30 {
			setting := func() any { return pick[any](g, 1, 11, true, "1", "11", "true", "x") }
			file := map[string]any{"kind": pick[any](g, true, 1, 2, "x"), "a": setting(), "b": setting()}
			got := verdict(s, stored(fmt.Sprintf("kind=%v a=%v b=%v", file["kind"], file["a"], file["b"])))
			if valid(file) && got != "" || got == "" && !slices.ContainsFunc(conversions(file), valid) {
				t.Fatalf("seed %d: %s\n%#v: got %q; the file is valid: %t", seed, document, file, got, valid(file))
			}
		}
	}
}

func (g generator) selectingSchema() map[string]any {
	type object = map[string]any
	rule := func() any {
		return pick(g, object{"type": "string"}, object{"type": "boolean"}, object{"type": "integer", "maximum": 10},
			object{"enum": []string{"1", "true"}}, object{"type": "string", "maxLength": 1})
	}
	branch := func() object { return object{"properties": object{"a": rule(), "b": rule()}} }
	is := func(kind any) object { return object{"properties": object{"kind": object{"const": kind}}} }
	var cases, alternatives []any
	for _, kind := range []any{true, 1, 2, "x"} {
		cases = append(cases, object{"if": is(kind), "then": branch()})
		alternatives = append(alternatives, object{"allOf": []any{is(kind), branch()}})
	}
	return pick(g, object{"allOf": cases}, object{"oneOf": alternatives}, object{"anyOf": alternatives},
		object{"if": is(true), "then": branch(), "else": branch()}, object{"dependentSchemas": object{"kind": branch()}})
}

func TestStrictTextHoldsLargeJSON(t *testing.T) {
	s := mustCompileStrict(t, `{"properties": {"text": {"type": "string"}, "both": {"type": ["string", "array"], "maxItems": 1}}}`)
	for name, value := range map[string]string{
		"long": "[" + strings.Repeat("1,", 260_000) + "1]",
		"deep": strings.Repeat("[", 200) + strings.Repeat("]", 200),
	} {
		if got := verdict(s, stored("text="+value)); got != "" {
			t.Errorf("%s text: got %q, want no violation", name, got)
		}
		if got := describe(s.CheckPut("both", []byte(value))); !strings.HasPrefix(got, RuleLimit) {
			t.Errorf("%s list: got %q, want the rule %s", name, got, RuleLimit)
		}
	}
}
