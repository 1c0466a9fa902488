package render

import (
	"os"
	"slices"
	"testing"
)

func TestEnvironment(t *testing.T) {
	t.Setenv("A", "1")
	t.Setenv("B", "")
	all := slices.Compact(slices.Sorted(slices.Values(os.Environ())))
	for text, want := range map[string][]string{
		`env "A" {{ key "env" }}`:                                      nil,
		`{{/* env "A" */}}`:                                            nil,
		`{{ env "A" }}{{ mustEnv "A" }}{{ env "NOT_SET" }}`:            {"A=1"},
		`{{ if 1 }}{{ else }}{{ envOrDefault "B" "A" }}{{ end }}`:      {"B="},
		`{{ range ls (env "A") }}{{ with env "B" }}{{ end }}{{ end }}`: {"A=1", "B="},
		`{{ (env "A" | parseJSON).port }}`:                             {"A=1"},
		`{{ define "x" }}{{ env "A" }}{{ end }}{{ template "x" }}`:     {"A=1"},
		`{{ template "x" env "B" }}`:                                   {"B="},
		`{{ "A" | env }}`:                                              all,
		`{{ env (key "name") }}`:                                       all,
	} {
		parsed, err := Parse("test", []byte(text), Delimiters{})
		if err != nil {
			t.Fatal(err)
		}
		if got := parsed.Environment(); !slices.Equal(got, want) {
			t.Errorf("%s: got %d variables, want %d", text, len(got), len(want)) // the values can be secrets
		}
	}
}
