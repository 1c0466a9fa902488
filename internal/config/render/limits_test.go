package render

import (
	"fmt"
	"testing"
)

func TestNumbersOfTemplates(t *testing.T) {
	store := exampleStore(t)
	for format, most := range map[string]int{
		`{{loop %d | len}}`: 1_000_000,
		`{{range %d}}{{keyExists (print "k" .)}}{{end}}`:                                                1000,
		`{{define "a"}}{{if .}}{{executeTemplate "a" (subtract 1 .)}}{{end}}{{end}}{{template "a" %d}}`: 100,
	} {
		for _, n := range []int{most, most + 1} {
			if _, err := renderText(t.Context(), store, fmt.Sprintf(format, n)); (err == nil) != (n == most) {
				t.Errorf("%s with %d: got %v, want an error only above %d", format, n, err, most)
			}
		}
	}
}
