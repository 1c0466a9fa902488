//go:build !race

package cli_test

import (
	"strings"
	"testing"

	"github.com/concord-kv/concord/test/harness/need"
	"github.com/concord-kv/concord/test/harness/virtual"
)

// With the race detector, this output would need gigabytes of memory.
func TestNumbersOfTemplateBytes(t *testing.T) {
	need.Long(t)
	virtual.Run(t, func(t *testing.T) {
		run := commandRunner(t)
		render := func(text string) error { return run("template", "--dry-run", inputFile(t, "a.tmpl", text)) }
		bothSides(t, 16<<20, "16777216", func(n int) error { return render(strings.Repeat("a", n)) })
		bothSides(t, 256<<20, "more than 256 MiB", func(n int) error {
			return render("{{range loop 256}}" + strings.Repeat("a", 1<<20) + "{{end}}" + strings.Repeat("a", n-256<<20))
		})
	})
}
