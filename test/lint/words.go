package lint

import (
	"bytes"
	"fmt"
	"path"
	"regexp"
	"slices"
)

// words is a list of patterns of text that the repository must not contain. Each pattern is written
// so that it does not match its own source code.
var words = []struct {
	pattern *regexp.Regexp
	why     string
}{
	{regexp.MustCompile(`(?i)(^|[^\w.~-])/(work|root|farm|home/[a-z]\w*)/`), "absolute path of a single machine"},
	{regexp.MustCompile(`(^|[^\w.~-])/[t]mp/`), "fixed temporary path: create a new directory"},
	{regexp.MustCompile(`\b([T]ODO|[F]IXME|[X]XX)\b`), "unfinished work"},
	{regexp.MustCompile(`(?i)\b[n]ot (yet )?implemented\b`), "unfinished work"},
	{regexp.MustCompile(`(?i)\b([L]LM|[s]ubagent|[c]hat[g]pt|[c]laude)\b`), "not a term of this project"},
	{regexp.MustCompile(`(?i)(the (previous|last|next)|[t]his) [s]ession\b`), "history belongs in the commit message"},
}

// checkedText lists the extensions of the files that checkWords reads.
var checkedText = []string{
	".go", ".md", ".yaml", ".yml", ".toml", ".sh", ".txt", ".txtar", ".json", ".proto", ".mod", ".service", "",
}

// exemptFromWords lists files that checkWords does not read.
var exemptFromWords = []string{"test/lint/rules_test.go", "LICENSE", "go.sum"}

// checkWords reports text that matches one of the forbidden patterns in the variable words. It
// reads all text files, including those in nested modules.
func checkWords(t *tree) []finding {
	var out []finding
	for _, file := range t.texts {
		if !slices.Contains(checkedText, path.Ext(file.path)) || slices.Contains(exemptFromWords, file.path) {
			continue
		}
		for i, line := range bytes.Split(file.data, []byte("\n")) {
			for _, w := range words {
				if found := w.pattern.Find(line); found != nil {
					out = append(out, finding{file.path, i + 1, fmt.Sprintf("%q: %s", found, w.why)})
				}
			}
		}
	}
	return out
}
