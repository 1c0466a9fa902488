package config

import (
	"fmt"
	"strings"

	"github.com/concord-kv/concord/internal/cli/output"
)

// someOf returns the first texts of a list in one line, and the number of the others.
func someOf(all []string) string {
	const most = 10
	text := output.OneLine(strings.Join(all[:min(len(all), most)], ", "))
	if len(all) > most {
		text += fmt.Sprintf(", and %d more", len(all)-most)
	}
	return text
}
