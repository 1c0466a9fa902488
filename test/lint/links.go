package lint

import (
	"bytes"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"
)

var (
	// link matches a Markdown link to a file, a heading, or a heading in a file.
	link = regexp.MustCompile(`\]\(([^)#:\s]*)(?:#([^)\s]+))?\)`)
	// quotedPath matches a path in backticks that refers to a file or directory of this repository.
	quotedPath = regexp.MustCompile("`((?:api|client|cmd|concordtest|deploy|docs|embedded|internal|kv|observe|server|test)/[\\w./-]+)`")
	// quotedTest matches a test name in backticks in a Markdown file. testFunction matches the
	// declaration of a test in a Go file.
	quotedTest   = regexp.MustCompile("`(Test[A-Z]\\w*)`")
	testFunction = regexp.MustCompile(`(?m)^func (Test\w+)\(`)
	// heading matches a Markdown heading. notInAnchor matches the characters that are not part
	// of a heading's anchor.
	heading     = regexp.MustCompile(`(?m)^#+ (.*)$`)
	notInAnchor = regexp.MustCompile(`[^\w\- ]`)
)

// checkLinks reports links and quoted paths in Markdown files that lead to a missing file. Links
// are relative to the Markdown file; quoted paths are relative to the root of the repository.
func checkLinks(t *tree) []finding {
	pages := map[string][]byte{}
	for _, file := range t.texts {
		if path.Ext(file.path) == ".md" {
			pages[file.path] = file.data
		}
	}
	var out []finding
	for name, page := range pages {
		for i, line := range bytes.Split(page, []byte("\n")) {
			missing := func(format string, args ...any) {
				out = append(out, finding{name, i + 1, fmt.Sprintf(format, args...)})
			}
			for _, m := range quotedPath.FindAllSubmatch(line, -1) {
				if target := string(m[1]); !exists(t.fsys, path.Clean(target)) {
					missing("the file %s does not exist", target)
				}
			}
			for _, m := range link.FindAllSubmatch(line, -1) {
				target, anchor := name, string(m[2])
				if len(m[1]) > 0 {
					target = path.Join(path.Dir(name), string(m[1]))
				}
				switch {
				case !exists(t.fsys, target):
					missing("the file %s does not exist", target)
				case anchor != "" && pages[target] != nil && !slices.Contains(anchors(pages[target]), anchor):
					missing("%s has no heading %s", target, anchor)
				}
			}
		}
	}
	return out
}

func anchors(page []byte) (names []string) {
	for _, m := range heading.FindAllSubmatch(page, -1) {
		name := notInAnchor.ReplaceAllString(strings.ToLower(string(m[1])), "")
		names = append(names, strings.ReplaceAll(name, " ", "-"))
	}
	return names
}

// etcdTestsPage is the document that lists etcd's own tests. The test TestList, in the same
// directory, checks this list against etcd's source code.
const etcdTestsPage = "test/compat/commonapi/ETCD-TESTS.md"

// checkTestNames reports names such as `TestRestart` in Markdown files that no test file declares.
func checkTestNames(t *tree) []finding {
	declared := declaredTests(t)
	var out []finding
	for _, file := range t.texts {
		if path.Ext(file.path) != ".md" || file.path == etcdTestsPage {
			continue
		}
		for i, line := range bytes.Split(file.data, []byte("\n")) {
			for _, m := range quotedTest.FindAllSubmatch(line, -1) {
				if name := string(m[1]); !declared[name] {
					out = append(out, finding{path: file.path, line: i + 1, text: "the test " + name + " does not exist"})
				}
			}
		}
	}
	return out
}

// declaredTests returns the names of the test functions in all Go modules of the repository. It
// uses a regular expression, because the linter does not parse every module.
func declaredTests(t *tree) map[string]bool {
	names := map[string]bool{}
	for _, file := range t.texts {
		if !strings.HasSuffix(file.path, "_test.go") {
			continue
		}
		for _, m := range testFunction.FindAllSubmatch(file.data, -1) {
			names[string(m[1])] = true
		}
	}
	return names
}
