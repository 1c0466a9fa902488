// Package sentence joins the parts of a finding into single lines, and quotes their foreign text.
package sentence

import (
	"strings"

	"github.com/concord-kv/concord/internal/text/quote"
)

// Lines returns the items of a field that has one per line.
func Lines(text string) (items []string) {
	for item := range strings.Lines(text) {
		items = append(items, quote.Text(strings.TrimSuffix(item, "\n")))
	}
	return items
}

// Problem returns a problem with its evidence.
func Problem(headline, evidence string) string {
	return strings.Join(append([]string{quote.Text(headline)}, Lines(evidence)...), "; ")
}

// Next returns a step with its commands.
func Next(step, commands string) string {
	text, separator := quote.Text(step), ": "
	for _, command := range Lines(commands) {
		if !strings.Contains(command, "'") { // further quotes would cancel those of an argument
			command = "'" + command + "'"
		}
		text += separator + command
		separator = ", then "
	}
	return text
}
