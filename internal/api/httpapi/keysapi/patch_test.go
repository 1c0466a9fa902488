package keysapi

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/concord-kv/concord/test/harness/cost"
)

// TestMergeJSON contains the examples of RFC 7396, appendix A, and values whose text must not
// change.
func TestMergeJSON(t *testing.T) {
	for _, c := range []struct{ target, patch, want string }{
		{`{"a":"b"}`, `{"a":"c"}`, `{"a":"c"}`},
		{`{"a":"b"}`, `{"b":"c"}`, `{"a":"b","b":"c"}`},
		{`{"a":"b"}`, `{"a":null}`, `{}`},
		{`{"a":"b","b":"c"}`, `{"a":null}`, `{"b":"c"}`},
		{`{"a":["b"]}`, `{"a":"c"}`, `{"a":"c"}`},
		{`{"a":"c"}`, `{"a":["b"]}`, `{"a":["b"]}`},
		{`{"a":{"b":"c"}}`, `{"a":{"b":"d","c":null}}`, `{"a":{"b":"d"}}`},
		{`{"a":[{"b":"c"}]}`, `{"a":[1]}`, `{"a":[1]}`},
		{`["a","b"]`, `["c","d"]`, `["c","d"]`},
		{`{"a":"b"}`, `["c"]`, `["c"]`},
		{`{"a":"foo"}`, `null`, `null`},
		{`{"a":"foo"}`, `"bar"`, `"bar"`},
		{`{"e":null}`, `{"a":1}`, `{"e":null,"a":1}`},
		{`[1,2]`, `{"a":"b","c":null}`, `{"a":"b"}`},
		{`{}`, `{"a":{"bb":{"ccc":null}}}`, `{"a":{"bb":{}}}`},
		{``, `{"a":{"b":1}}`, `{"a":{"b":1}}`},
		{` { "z": 1.0e3, "b" : "<&>é\u00e9", "l": [ 1 ] } `, ` {"y": 12345678901234567890.10}`[1:], `{"z":1.0e3,"b":"<&>é\u00e9","l":[ 1 ],"y":12345678901234567890.10}`},
		{`{"a":1,"a":2}`, `{"b":1}`, `{"a":2,"b":1}`},
		{`{"a\"\n":1}`, `{"b":1}`, `{"a\"\n":1,"b":1}`},
	} {
		got, err := mergeJSON([]byte(c.target), []byte(c.patch), 0)
		if err != nil || string(got) != c.want {
			t.Errorf("%s with %s: got %s (%v), want %s", c.target, c.patch, got, err, c.want)
		}
	}
	deep := strings.Repeat(`{"a":`, maxDepth+1) + "1" + strings.Repeat("}", maxDepth+1)
	if _, err := mergeJSON(nil, []byte(deep), 0); err == nil {
		t.Errorf("a patch with %d nested objects was accepted", maxDepth+1)
	}
}

// FuzzMergeJSON checks that the result is valid JSON, and that a second merge changes nothing.
func FuzzMergeJSON(f *testing.F) {
	f.Add(`{"a":{"b":"c"}}`, `{"a":{"b":"d","c":null}}`)
	f.Add(`{"a":1,"a":2}`, `{"a":null,"a":[{}]}`)
	f.Add(`5`, `{"\ud800":{"":{}}}`)
	deep := strings.Repeat(`{"a":`, maxDepth-1) + "[" + strings.Repeat("0,", 5000) + "0]" + strings.Repeat("}", maxDepth-1)
	f.Add(deep, deep)
	f.Add(`{}`, "{"+strings.Repeat(`"a":{"b":1},`, 10_000)+`"a":{}}`)
	f.Fuzz(func(t *testing.T, target, patch string) {
		defer cost.Linear(len(target) + len(patch)).Start(t)()
		if !json.Valid([]byte(target)) || !json.Valid([]byte(patch)) {
			return
		}
		patch = strings.TrimSpace(patch)
		once, err := mergeJSON([]byte(target), []byte(patch), 0)
		if err != nil {
			return
		}
		twice, err := mergeJSON(once, []byte(patch), 0)
		if err != nil || !json.Valid(once) || string(once) != string(twice) {
			t.Errorf("%s with %s: got %s, then %s (%v)", target, patch, once, twice, err)
		}
	})
}

// FuzzETags checks that each header is accepted or rejected, and never matches a revision that it
// does not contain.
func FuzzETags(f *testing.F) {
	for _, seed := range []string{`"17"`, `W/"17", "18"`, "*", "17", `"a,b" , 3`, `"`} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, line string) {
		tags, err := parseETags("If-Match", []string{line})
		if err == nil && !tags.any && tags.contains(987654321) && !strings.Contains(line, "987654321") {
			t.Errorf("%q: got %+v", line, tags)
		}
	})
}
