package core

import "testing"

func TestUnknownRole(t *testing.T) {
	t.Parallel()
	if got := Role(9).String(); got != "Role(9)" {
		t.Errorf("got %q, want %q", got, "Role(9)")
	}
}
