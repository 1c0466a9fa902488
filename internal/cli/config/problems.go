package config

import (
	"fmt"
	"strings"

	"github.com/concord-kv/concord/internal/text/quote"
)

// someOf returns one line with the first few items of all, followed by the number of omitted items.
func someOf(all []string) string {
	const most = 10
	text := quote.OneLine(strings.Join(all[:min(len(all), most)], ", "))
	if len(all) > most {
		text += fmt.Sprintf(", and %d more", len(all)-most)
	}
	return text
}
