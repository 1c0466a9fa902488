package main

import (
	"slices"
	"strings"
	"testing"
)

func TestMutants(t *testing.T) {
	const head = "package p; func f() { if err != nil {}; switch n { case 1: }; "
	const source = head + "if a && b {} }"
	mutants, err := mutantsOf("p.go", source, 1)
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, m := range mutants {
		got = append(got, strings.TrimSuffix(strings.TrimPrefix(m.text(), head+"if "), " {} }"))
	}
	want := []string{"((a && b) && false)", "((a && b) || true)", "((a) || true) && b", "a && ((b) || true)"}
	if !slices.Equal(got, want) {
		t.Errorf("mutants %q, want %q", got, want)
	}
	moved, err := mutantsOf("p.go", "\n\n"+source, 1)
	if err != nil || !slices.EqualFunc(mutants, moved, func(a, b mutant) bool { return a.id == b.id }) {
		t.Errorf("the IDs depend on the line numbers (error: %v)", err)
	}
}
