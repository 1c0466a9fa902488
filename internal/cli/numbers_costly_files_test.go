//go:build netns

package cli_test

import (
	"fmt"
	"strings"
	"testing"
)

func TestCostlyNumbersOfTemplateSteps(t *testing.T) {
	const nested = `{{define "a"}}{{if .}}{{executeTemplate "a" (subtract 1 .)}}{{end}}{{end}}{{template "a" %d}}`
	run := commandRunner(t)
	render := func(format string) func(int) error {
		return func(n int) error { return run("template", "--dry-run", inputFile(t, "a.tmpl", fmt.Sprintf(format, n))) }
	}
	bothSides(t, 1_000_000, "loop", render(`{{loop %d | len}}`))
	bothSides(t, 1000, "more than", render(`{{range %d}}{{keyExists (print "k" .)}}{{end}}`))
	bothSides(t, 100, "executeTemplate", render(nested))
}

// A list counts as a value too, so a and each of its aliases have 1,000 values.
func TestCostlyNumberOfApplyValues(t *testing.T) {
	run := commandRunner(t)
	bothSides(t, 1_000_000, "1,000,000 values", func(n int) error {
		thousand := "a: &a [" + strings.Repeat("1,", 999) + "]\n"
		rest := "b: [" + strings.Repeat("*a,", 998) + strings.Repeat("1,", n-999_001) + "]"
		return run("apply", "--prefix", "app/", "-f", inputFile(t, "a.yaml", thousand+rest))
	})
}
