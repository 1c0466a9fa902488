package main

import "testing"

// A new release of Go, or a change of Concord, can move the text that a patch replaces.
func TestSlowingPatchesApply(t *testing.T) {
	if _, err := patchedSources(6); err != nil {
		t.Error(err)
	}
}

func TestCheckNoticesRealClocks(t *testing.T) {
	if err := checkSlowdown(6); err == nil {
		t.Error("the clocks of this test have passed as slowed")
	}
}
