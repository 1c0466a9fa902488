package main

import (
	"cmp"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// support is the file that each mutated package gets. The variable MUTANT selects a mutant. The
// file that MUTANTS_REACHED names receives the IDs of those that would have changed a value.
const support = `package %s

import (
	"os"
	"sync/atomic"
)

var (
	activeMutant     = os.Getenv("MUTANT")
	reachedMutants   = os.Getenv("MUTANTS_REACHED")
	mutantWasReached [%d]atomic.Bool
)

func mutatedCondition(n int, id string, fixed, actual bool) bool {
	if id == activeMutant {
		return fixed
	}
	if actual != fixed && reachedMutants != "" && !mutantWasReached[n].Swap(true) {
		if file, err := os.OpenFile(reachedMutants, os.O_WRONLY|os.O_APPEND, 0); err == nil {
			file.WriteString(id + "\n")
			file.Close()
		}
	}
	return actual
}
`

func overlayPath(dir string) string { return filepath.Join(dir, "overlay.json") }

// writeOverlay writes the files with which go test -overlay compiles all mutants at once.
func writeOverlay(dir string, mutants []mutant) error {
	sources := map[string]string{}
	for _, m := range mutants {
		sources[m.file] = instrument(m.file, m.source, mutants)
		sources[filepath.Join(filepath.Dir(m.file), "mutant_support.go")] = fmt.Sprintf(support, m.pkg, len(mutants))
	}
	replace := map[string]string{}
	for file, source := range sources {
		replace[file] = filepath.Join(dir, flatName(file)+".txt") // "./..." must not find it
		if err := os.WriteFile(replace[file], []byte(source), 0o600); err != nil {
			return err
		}
	}
	overlay, err := json.Marshal(map[string]map[string]string{"Replace": replace})
	if err != nil {
		return err
	}
	return os.WriteFile(overlayPath(dir), overlay, 0o600)
}

func flatName(path string) string { return strings.ReplaceAll(filepath.ToSlash(path), "/", "_") }

// instrument wraps the mutated conditions of one file in calls, so their side effects remain.
func instrument(file, source string, mutants []mutant) string {
	type insertion struct {
		at, conditionEnd int
		text             string
	}
	var insertions []insertion
	for n, m := range mutants {
		if m.file == file {
			call := fmt.Sprintf("mutatedCondition(%d, %q, %t, ", n, m.id, m.value)
			insertions = append(insertions, insertion{at: m.start, conditionEnd: m.end, text: call}, insertion{at: m.end, text: ")"})
		}
	}
	// Of two conditions with the same start, the longer one contains the other.
	slices.SortStableFunc(insertions, func(a, b insertion) int { return cmp.Or(a.at-b.at, b.conditionEnd-a.conditionEnd) })
	var out strings.Builder
	copied := 0
	for _, i := range insertions {
		out.WriteString(source[copied:i.at])
		out.WriteString(i.text)
		copied = i.at
	}
	out.WriteString(source[copied:])
	return out.String()
}
