package configfile

import (
	"strings"
	"testing"
)

func TestMerge(t *testing.T) {
	// Layers are separated by |. A name without = is null.
	for input, want := range map[string]string{
		"a.b=1 a/b=2 a=3":                 "a.b=1 a/b=2 a=3",
		"a.b=1 a/b=2 a=3 | a/b=4":         "a.b=1 a/b=4 a=3",
		"a/b=1 | a.b=2 | a.b=3":           "a/b=3",
		"a.b.c=1 | a/b.c=2":               "a.b.c=2",
		"a/b=1 | a.b":                     "a/b=",
		"a/b=1 | a.b=2 a/b=3":             "error",
		"a.b.c=1 a/b/c=2 | a.b/c=3":       "error",
		"a/b=1 a/c/d=2 ab=3 | a=4":        "ab=3 a=4",
		"a=1 | a/b=2":                     "a/b=2",
		"a/b=1 | a=2 | a/c=3":             "a/c=3",
		"a/b/c=1 | a.b=2":                 "a.b=2",
		"a.b=1 | a/b/c=2":                 "a/b/c=2",
		"a.b=1 | a.b.c=2":                 "a.b=1 a.b.c=2",
		"a a[0]=1 | a/b=2":                "a/b=2",
		"a.b/c=1 | a.b | a[b]=2":          "a[b]=2",
		"a | a/b=1":                       "a/b=1",
		"a/b=1 | a":                       "a/b=1",
		"a/b=1 | a=2 | a":                 "a=",
		"a/b=1 | a.b=2 | a=3":             "a=3",
		"a.b=1 | a/b=2 | a=3":             "a.b=2 a=3",
		"a.b=1 | a/b | a=3":               "a.b= a=3",
		"a/b=1 | a=2 | a.b=3 | a=4":       "a=4 a.b=3",
		"a/b/c=1 | a/b=2 | a.b.c=3 | a=4": "a.b.c=3 a=4",
		"a=1 a/b=2 | a/b=3 | a=4":         "a=4 a/b=3",
		"a=1 a/b=2 | a | a/c=3":           "a=1 a/b=2 a/c=3",
		"a/b=1 | a=2 a/b=3":               "a=2 a/b=3",
		"a[0]=1 a[1]=2 | a[0]=3":          "a[0]=3",
		"a[0]=1 a[1]=2 | a[1]=3":          "error",
		"a=[1,2] | a[1].b=3":              "error",
		"a[404]=1 | a[500]=2 | a/404=3":   "a[404]=3 a[500]=2",
		"a[0]=1 a[1]=2 | a/b=3":           "a/b=3",
		"a/b=1 | a[0]=2":                  "a[0]=2",
		"a[0]=1 a/b=2 | a[0]=3":           "a/b=2 a[0]=3",
		"a/[b.c]=1 | a[b.c]=2":            "a/[b.c]=2",
		"a/b=1 | a[b]=2":                  "a/b=2",
		"a/[b]=1 | a=2":                   "a=2",
		"a[/b/c]=1 | a[/b]=2":             "a[/b/c]=1 a[/b]=2",
		"a/[/b]/c=1 | a[/b]=2":            "a[/b]=2",
		"a]=1 a[=2 | a=3":                 "a]=1 a[=2 a=3",
		"a/b=[1] | a.b[0].c=2":            "a.b[0].c=2",
		"a.b[0].c=1 a.b[x]=2 | a/b=[]":    "a.b[x]=2 a/b=[]",
	} {
		var layers []Layer
		for layer := range strings.SplitSeq(input, "|") {
			var entries []Entry
			for entry := range strings.FieldsSeq(layer) {
				key, value, hasValue := strings.Cut(entry, "=")
				entries = append(entries, Entry{Key: key, Value: []byte(value), Null: !hasValue})
			}
			layers = append(layers, Layer{Entries: entries})
		}
		merged, _, err := Merge(layers...)
		got := strings.ReplaceAll(text(merged), ";", " ")
		if err != nil {
			got = "error"
		}
		if strings.Join(strings.Fields(got), " ") != want {
			t.Errorf("%s: got %s and the error %v, want %s", input, got, err, want)
		}
	}
}

func TestMergePaths(t *testing.T) {
	for _, c := range []struct {
		format               Format
		earlier, later, want string
	}{
		{YAML, "r: {/api: 1}", "r: {/api/v1: 2}", "r//api=1 r//api/v1=2"},
		{YAML, "r: {/api/v1: 1}", "r: {/api: 2}", "r//api/v1=1 r//api=2"},
		{YAML, "r: {/api: 1}", "r: {/api/v1: {a: 2}}", "r//api=1 r//api/v1/a=2"},
		{YAML, "r: {/api: {a: 1}, /api/v1: 2}", "r: {/api: 3}", "r//api/v1=2 r//api=3"},
		{YAML, "r: {/api: 1}", "r: 2", "r=2"},
		{YAML, "r: {/api: 1}", "r//api: 2", "r//api=2"},
		{Properties, "/api=1", "/api/v1=2", "/api=1 /api/v1=2"},
	} {
		var layers []Layer
		for _, input := range []string{c.earlier, c.later} {
			file, err := Parse(c.format, []byte(input))
			if err != nil {
				t.Fatal(err)
			}
			layers = append(layers, Layer{Entries: file.Entries})
		}
		merged, _, err := Merge(layers...)
		if got := strings.TrimSpace(strings.ReplaceAll(text(merged), ";", " ")); err != nil || got != c.want {
			t.Errorf("%s | %s: got %s and the error %v, want %s", c.earlier, c.later, got, err, c.want)
		}
	}
}
