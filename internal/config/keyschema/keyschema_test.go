package keyschema

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/jsonschema-go/jsonschema"

	"github.com/concord-kv/concord/test/harness/cost"
)

func mustCompile(t testing.TB, document string) *Schema {
	t.Helper()
	s, err := Compile([]byte(document))
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func describe(v *Violation) string {
	if v == nil {
		return ""
	}
	return v.Rule + ": " + v.Expected
}

const example = `{"$schema": "http://json-schema.org/schema#", "additionalProperties": false,
"$defs": {"port": {"type": "integer", "minimum": 1, "maximum": 65535}},
"properties": {
	"db": {"type": "object", "required": ["host"], "properties": {"host": {"type": "string"}, "port": {"$ref": "#/$defs/port"}}},
	"debug": {"type": ["boolean", "null"]},
	"level": {"enum": ["info", 3]},
	"mode": {"type": "integer", "maximum": 511},
	"ratio": {"type": "number", "multipleOf": 0.1, "maximum": 1, "exclusiveMaximum": true},
	"size": {"oneOf": [{"type": "integer", "minimum": 1}, {"type": "string", "pattern": "^\\u0031+k?$"}]},
	"never": {"allOf": [{"type": "integer"}, {"type": "string"}]},
	"ports": {"type": "array", "items": {"$ref": "#/$defs/port"}, "uniqueItems": true},
	"labels": {"additionalProperties": {"type": "string", "maxLength": 3}, "properties": {"a.io/n": {"type": "integer"}}},
	"sites": {"additionalProperties": {"type": "object", "properties": {"port": {"$ref": "#/$defs/port"}}, "additionalProperties": false}},
	"jobs": {"additionalProperties": {"properties": {"tls": {"additionalProperties": false}}}},
	"env": {"propertyNames": {"pattern": "^[A-Z]+$"}, "patternProperties": {"^N": {"type": "number"}}},
	"closed": {"anyOf": [{"properties": {"a": true}}, {"properties": {"b": true}}], "unevaluatedProperties": false}
}}`

func TestCheckPut(t *testing.T) {
	const forbidden = "Properties: only names and items that the schema allows"
	s := mustCompile(t, example)
	for put, want := range map[string]string{
		"db/port=8080": "", "db/port=0x50": "", "db/port=1_000": "", "db/port=80.0": "", "db/port=80\r\n": "", "mode=0644": "",
		"db/host=8080": "", "db/host=2026-01-02": "", "db/host=": "", "db/host=[1]": "", "db/host=\xff": "", "db/other/x=1": "",
		"debug=True": "", "debug=": "", "level=3": "", "ratio=.3": "", "size=1": "", "size=1k": "", "ports=[1,2]": "", "=": "",
		"labels/a.io/b=x": "", "labels/a.io/n=1234": "", "sites//api/v1/port=1": "", "closed/b=1": "", `db={"host":"a"}`: "",

		"db/port=65536":       "maximum: at most 65535",
		"db/port=1e999999999": "maximum: at most 65535",
		"db/port=1.5":         "type: an integer",
		"db/port=":            "type: an integer",
		"db/port/x=1":         `type: an integer (at "db/port")`,
		"db=x":                "type: a map",
		"db={}":               `required: a value, because the name is required (at "/host" in the value)`,
		`={"mode":512}`:       `maximum: at most 511 (at "/mode" in the value)`,
		"debug=no":            "type: true or false or an empty value (null)",
		"level=4":             `enum: one of ["info",3]`,
		"ratio=1":             "maximum: less than 1",
		"ratio=-inf":          "type: a number",
		"ratio=0.35":          "multipleOf: a multiple of 0.1",
		"size=0":              "minimum: at least 1",
		"never=1":             "type: an integer",
		`ports=[1,"2"]`:       `type: an integer (at "/1" in the value)`,
		"ports=[1,1.0]":       "uniqueItems: a list without repeated items",
		"ports=[1":            "type: a list in JSON",
		"labels/a.io/b=long":  "maxLength: text with a length of at most 3",
		"labels/a.io/n=x":     "type: an integer",
		"sites/a/port=0":      "minimum: at least 1",
		"sites/a/prot=1":      "additional" + forbidden,
		"bd/port=1":           "additional" + forbidden + ` (at "bd")`,
		"jobs/a/tls/x=1":      "additional" + forbidden,
		"closed/c=1":          "unevaluated" + forbidden,
		"env/N=x":             "type: a number",
		"env/n=1":             `propertyNames: another name: text that matches "^[A-Z]+$"`,
	} {
		t.Run(put, func(t *testing.T) {
			t.Parallel()
			name, text, _ := strings.Cut(put, "=")
			if got := describe(s.CheckPut(name, []byte(text))); got != want {
				t.Errorf("got %q, want %q", got, want)
			}
		})
	}
}

func TestCheckDelete(t *testing.T) {
	s := mustCompile(t, `{"required": ["a", "x/y"], "anyOf": [{"required": ["b", "c"]}, {"required": ["c"]}],
		"properties": {"old": false, "db": {"anyOf": [{"type": "null"}, {"required": ["host"]}]}}}`)
	for name, want := range map[string]bool{"a": true, "x/y": true, "c": true, "db/host": true, "b": false, "old": false, "db/x": false} {
		if got := s.CheckDelete(name); (got != nil) != want {
			t.Errorf("%s: %v", name, got)
		}
	}
}

func TestRelations(t *testing.T) {
	s := mustCompile(t, `{"required": ["resources"], "additionalProperties": {"type": "string"},
		"properties": {"tls": {"type": "boolean"}, "resources": {"type": "object", "maxProperties": 1},
			"list": {"items": {"minProperties": 1}}, "size": {"anyOf": [{"type": "string"}, {"type": "integer"}]}},
		"if": {"required": ["tls"], "properties": {"tls": {"const": true}}}, "then": {"required": ["cert"]},
		"oneOf": [{"required": ["host"]}, {"required": ["socket"]}], "dependentRequired": {"user": ["password"]}}`)
	if got := s.Relations(); !slices.Equal(got, []string{"dependentRequired", "if", "maxProperties", "oneOf"}) {
		t.Errorf("relations: %v", got)
	}
	for keys, want := range map[string]string{
		"host=a tls=false":                   "",
		"host=a tls=true cert=c":             "",
		"":                                   ":oneOf",
		"host=a socket=b":                    ":oneOf",
		"host=a tls=1":                       "tls:type",
		"host=a tls=true user=u":             "cert:required password:dependentRequired",
		"host=a resources/a=1 resources/b=1": "resources:maxProperties",
	} {
		values := map[string]Key{}
		for put := range strings.FieldsSeq(keys) {
			name, text, _ := strings.Cut(put, "=")
			values[name] = Key{Name: name, Value: []byte(text)}
		}
		var got []string
		for _, v := range s.CheckAll(Document{Keys: values}) {
			got = append(got, v.Name+":"+v.Rule)
		}
		if strings.Join(got, " ") != want {
			t.Errorf("%s: got %v, want %s", keys, got, want)
		}
	}
}

func TestDrafts(t *testing.T) {
	for draft, want := range map[string]string{
		"draft-04": "at most 2", "draft-06": "at most 2", "draft-07": "at most 2", "draft/2019-09": "at most 1", "draft/2020-12": "at most 1",
	} {
		s := mustCompile(t, `{"$schema": "http://json-schema.org/`+draft+`/schema#", "properties": {"a": {"$ref": "b", "maximum": 1}},
			"definitions": {"b": {"id": "b", "$id": "b", "type": "integer", "maximum": 2}}}`)
		if got := describe(s.CheckPut("a", []byte("3"))); got != "maximum: "+want {
			t.Errorf("%s: %s", draft, got)
		}
	}
}

func TestRulesBesideReferenceAreListed(t *testing.T) {
	for draft, want := range map[string][]string{"draft-07": {"maximum beside $ref", "typo"}, "draft/2020-12": {"typo"}} {
		s := mustCompile(t, `{"$schema": "http://json-schema.org/`+draft+`/schema#", "definitions": {"b": {"type": "integer"}},
			"properties": {"a": {"$ref": "#/definitions/b", "maximum": 10, "title": "A", "typo": 1}}}`)
		if got := s.Ignored(); !slices.Equal(got, want) {
			t.Errorf("%s: got %q, want %q", draft, got, want)
		}
	}
}

func TestCompileErrors(t *testing.T) {
	for _, c := range [][2]string{
		{`{`, "invalid JSON"},
		{`[]`, "expected an object"},
		{`{"type": "null", "type": "null"}`, "twice"},
		{`{"properties": {"a": {"type": "int"}}}`, `at "/properties/a/type"`},
		{`{"required": true}`, "expected a list"},
		{`{"multipleOf": 1e-999999999}`, "above 0"},
		{`{"$schema": "other"}`, "expected draft"},
		{`{"$ref": "other.json#/a"}`, "another file or a remote schema"},
		{`{"$ref": "#/a"}`, "does not exist"},
		{`{"anyOf": [{"$ref": "#"}]}`, "cycle"},
		{`{"$dynamicAnchor": "a", "not": {"$dynamicAnchor": "a"}}`, "not supported"},
		{`{"pattern": "(?!a)"}`, "lookahead"},
		{`{"pattern": "` + strings.Repeat("a{1000}", 1000) + `"}`, "too complex"},
		{`{"pattern": "(?i)` + strings.Repeat(`[B-\\uffff]`, 500) + `"}`, "too complex"},
		{strings.Repeat(`{"not":`, 200) + "{}" + strings.Repeat("}", 200), "too complex"},
		{strings.Repeat(" ", MaxSize) + "{}", "1 MiB"},
	} {
		if _, err := Compile([]byte(c[0])); err == nil || !strings.Contains(err.Error(), c[1]) {
			t.Errorf("%.60s: got %v, want %q", c[0], err, c[1])
		}
	}
}

func TestNoOutsideReferences(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("Compile sent a request") }))
	defer server.Close()
	file := filepath.Join(t.TempDir(), "schema.json")
	if err := os.WriteFile(file, []byte("{}"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, target := range []string{server.URL, "file://" + filepath.ToSlash(file)} {
		if _, err := Compile(fmt.Appendf(nil, `{"$ref": %q}`, target)); err == nil || !strings.Contains(err.Error(), "remote schema") {
			t.Errorf("%s: %v", target, err)
		}
	}
}

func TestCostLimits(t *testing.T) {
	var doubling, numbers strings.Builder
	for i := range 60 {
		fmt.Fprintf(&doubling, `"%d": {"anyOf": [{"$ref": "#/$defs/%d"}, {"$ref": "#/$defs/%[2]d"}]},`, i, i+1)
	}
	for i := range 50_000 {
		fmt.Fprintf(&numbers, "%d,", i)
	}
	const list = `{"type": "array", "uniqueItems": true}`
	for name, c := range map[string]struct{ schema, key, text, rule string }{
		"references": {`{"$ref": "#/$defs/0", "$defs": {` + doubling.String() + `"60": false}}`, "a", "1", RuleLimit},
		"splits":     {`{"additionalProperties": {"$ref": "#"}, "propertyNames": {"pattern": "a$"}}`, strings.Repeat("a/", 60), "", "propertyNames"},
		"deep name":  {`{}`, strings.Repeat("a/", 200), "1", RuleLimit},
		"deep value": {list, "", strings.Repeat("[", 200) + strings.Repeat("]", 200), RuleLimit},
		"long list":  {list, "", "[" + strings.Repeat("1,", 300_000) + "1]", RuleLimit},
		"unique":     {list, "", "[" + numbers.String() + "0]", "uniqueItems"},
		"pattern":    {`{"pattern": "a{1000}b"}`, "", strings.Repeat("a", 1<<20), RuleLimit},
	} {
		t.Run(name, func(t *testing.T) {
			got := mustCompile(t, c.schema).CheckPut(c.key, []byte(c.text))
			if got == nil || got.Rule != c.rule {
				t.Errorf("got %q, want %s", describe(got), c.rule)
			}
		})
	}
}

func FuzzCheck(f *testing.F) {
	f.Add(example, "db/port", "80")
	f.Add(`{"required":["a"],"additionalProperties":{"$ref":"#"},"items":[{"multipleOf":2}]}`, "a//b", `[1,{"a":null}]`)
	f.Fuzz(func(t *testing.T, document, name, text string) {
		defer cost.Limit{Time: 10 * time.Second, Bytes: 8 << 30}.Start(t)()
		s, err := Compile([]byte(document))
		if err != nil {
			return
		}
		s.Relations()
		s.CheckDelete(name)
		s.CheckKey(Key{Name: name, Value: []byte(text), Path: strings.SplitN(name, "/", 2)})
		one, all := s.CheckPut(name, []byte(text)), s.CheckAll(Document{Keys: map[string]Key{name: {Name: name, Value: []byte(text)}}})
		if one != nil && (!slices.Contains(all, *one) || one.Name != name || len(one.Expected) > 3*maxText) {
			t.Errorf("CheckPut: %v, CheckAll: %v", one, all)
		}
	})
}

// FuzzCost measures the work of a member for one put.
func FuzzCost(f *testing.F) {
	list := func(element string, n int) string { return "[" + strings.Repeat(element+",", n-1) + element + "]" }
	forItems := func(rule string, n int) string {
		return `{"properties":{"a":{"type":"array","items":{"allOf":` + list(rule, n) + `}}}}`
	}
	f.Add(forItems(`{"multipleOf":5e-324}`, 500), list("1e308", 500))
	f.Add(forItems(`{"minimum":5e-324}`, 500), list("1e308", 500))
	f.Add(forItems(`{"enum":[`+strings.Repeat("5e-324,", 300)+`1e308]}`, 1), list("1e308", 1000))
	f.Add(forItems(`true`, 1), list("5e-324", 5000))
	f.Add(forItems(`{"pattern":"(a?){500}$"}`, 3), list(`"`+strings.Repeat("a", 500)+`"`, 2))
	f.Add(`{"items":{"allOf":[{"$ref":"#"},{"$ref":"#"}]},"properties":{"a":{"type":"array","$ref":"#"}}}`, strings.Repeat("[", 60)+strings.Repeat("]", 60))
	f.Fuzz(func(t *testing.T, document, text string) {
		defer cost.Limit{Time: 2 * time.Second, Bytes: 256 << 20}.Start(t)()
		if s, err := Compile([]byte(document)); err == nil {
			s.CheckPut("a", []byte(text))
		}
	})
}

func TestEqualDataAgreesWithTheLibrary(t *testing.T) {
	all, err := (&budget{maxSteps}).parse(`[null, true, "1", 1, 1.0, 1.5, 0, -0.0, 9007199254740993, 9007199254740992.0, 9223372036854775807,
		9223372036854775808, -9223372036854775808, -9223372036854775808.0, [], {}, [1], [1.0], [[1]], {"a":1}, {"a":1e0}, {"a":null}, {"b":null}]`)
	if err != nil {
		t.Fatal(err)
	}
	for _, a := range all.children {
		for _, b := range all.children {
			if got, want := equalData(a.data, b.data), jsonschema.Equal(a.data, b.data); got != want {
				t.Errorf("%#v and %#v: got %v, want %v", a.data, b.data, got, want)
			}
		}
	}
}
