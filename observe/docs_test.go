package observe

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// The table of events in docs/reference/telemetry.md must be complete.
func TestDocsListAllEvents(t *testing.T) {
	page, err := os.ReadFile("../docs/reference/telemetry.md")
	if err != nil {
		t.Fatal(err)
	}
	_, section, found := strings.Cut(string(page), "\n## Events\n")
	if !found {
		t.Fatal("docs/reference/telemetry.md has no section Events")
	}
	section, _, _ = strings.Cut(section, "\n## ")
	name := regexp.MustCompile("`([a-z_.]+)`")
	var listed []string
	for line := range strings.Lines(section) {
		if row, ok := strings.CutPrefix(line, "| "); ok {
			cell, _, _ := strings.Cut(row, "|")
			for _, m := range name.FindAllStringSubmatch(cell, -1) {
				listed = append(listed, m[1])
			}
		}
	}
	slices.Sort(listed)
	if want := Names(); !slices.Equal(listed, want) {
		t.Errorf("events in docs/reference/telemetry.md:\n got  %v\n want %v", listed, want)
	}
}
