package main

import (
	"slices"
	"strings"
	"testing"
)

func TestMutants(t *testing.T) {
	const source = "package p; func f() { if err != nil {}; switch n { case 1: }; if a && b {} }"
	mutants, err := mutantsOf("p.go", source, 1)
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, m := range mutants {
		got = append(got, strings.TrimPrefix(m.String(), "p.go:1: always "))
	}
	want := []string{"false: a && b", "true: a && b", "true: a", "true: b"}
	if !slices.Equal(got, want) {
		t.Errorf("mutants %q, want %q", got, want)
	}
	moved, err := mutantsOf("p.go", "\n\n"+source, 1)
	if err != nil || !slices.EqualFunc(mutants, moved, func(a, b mutant) bool { return a.id == b.id }) {
		t.Errorf("the IDs depend on the line numbers (error: %v)", err)
	}
}
