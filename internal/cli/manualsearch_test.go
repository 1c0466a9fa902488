package cli

import (
	"slices"
	"testing"
)

func TestFindSections(t *testing.T) {
	pages := []manualPage{
		{name: "guides/a", text: "# First\nThe **disk** is [full](b.md#hidden).\n<!-- test: secret -->\n" +
			"## Use `--join-only`\n```sh\n# comment\n```\nA full voter has a disk.\n"},
		{name: "guides/b", text: "# Second\nMembers join only once.\n### The disk is full\n"},
	}
	for typed, want := range map[string][]string{
		"DISK is  full.": {"guides/b#the-disk-is-full", "guides/a"},
		"voter disk":     {"guides/a#use---join-only"},
		"--join-only":    {"guides/a#use---join-only"},
		"comment":        {"guides/a#use---join-only"},
		"member":         {"guides/b"},
		"hidden":         nil,
		"secret":         nil,
		"voter member":   nil,
	} {
		var got []string
		for _, section := range findSections(pages, wordsOf(typed)) {
			got = append(got, section.target)
		}
		if !slices.Equal(got, want) {
			t.Errorf("%q: got %q, want %q", typed, got, want)
		}
	}
}
