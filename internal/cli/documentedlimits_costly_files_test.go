//go:build netns

package cli_test

import (
	"bytes"
	"fmt"
	"os"
	"runtime/debug"
	"strings"
	"testing"
)

// This test needs 8 GiB of memory. Spaces fill the line, because no member accepts such a value.
func TestCostlyNumberOfLoadLineBytes(t *testing.T) {
	defer debug.FreeOSMemory()
	defer debug.SetGCPercent(debug.SetGCPercent(10))
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(7 << 30))
	const item = `{"key":"k","value":"v"}`
	run, path, spaces := commandRunner(t), inputFile(t, "a.jsonl", item), bytes.Repeat([]byte(" "), 1<<20)
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND, 0)
	noError(t, err)
	defer file.Close()
	size := len(item)
	bothSides(t, 2<<30-1, "the line has more than", func(n int) error {
		for size < n {
			written, err := file.Write(spaces[:min(len(spaces), n-size)])
			noError(t, err)
			size += written
		}
		err := run("load", path)
		t.Logf("%d bytes: %v", n, err)
		return err
	})
	noError(t, run("get", "k"))
}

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
