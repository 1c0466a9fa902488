package lint

import (
	"bytes"
	"cmp"
	"fmt"
	"io/fs"
	"path"
	"regexp"
	"slices"
	"strings"
)

// wordBudgets contains the maximum number of words of a page, or of each page in a directory. Examples count too.
var wordBudgets = map[string]int{
	"README.md": 650, "docs/start": 1000, "docs/guides": 1000, "docs/reference": 3600, "docs/contributing": 3600,
	"docs/reference/telemetry.md": 5500, "docs/reference/commands.md": 25000, // mostly generated
}

const wordsPerVersion = 400

var (
	hiddenText  = regexp.MustCompile(`(?s)<!--.*?-->`)
	countedWord = regexp.MustCompile(`\S*\w\S*`)
	// pageName matches a page of the manual with all directories before it, or a name such as those of version 0.2.0.
	pageName = regexp.MustCompile(`([\w./-]*?)\b(docs/[\w/-]+\.md|[A-Z][A-Z-]+\.md)`)
	// uncheckedBlock matches shell examples whose output .ci/manual does not check.
	uncheckedBlock = regexp.MustCompile("(?m)^```(sh|shell|bash)$")
)

func countWords(text []byte) int {
	return len(countedWord.FindAllIndex(hiddenText.ReplaceAll(text, nil), -1))
}

// checkWordBudgets reports pages, and versions in the changelog, that are too long.
func checkWordBudgets(t *tree) (out []finding) {
	for _, file := range t.texts {
		parts, budget := [][]byte{file.data}, cmp.Or(wordBudgets[file.path], wordBudgets[path.Dir(file.path)])
		if file.path == "CHANGELOG.md" {
			parts, budget = bytes.Split(file.data, []byte("\n## ")), wordsPerVersion
		}
		if budget == 0 {
			continue
		}
		for _, part := range parts {
			if n := countWords(part); n > budget {
				title, _, _ := bytes.Cut(part, []byte("\n"))
				out = append(out, finding{file.path, 1, fmt.Sprintf("%.40q has %d words; the limit is %d", title, n, budget)})
			}
		}
	}
	return out
}

// guidesWithOwnTests are not run by .ci/manual.
var guidesWithOwnTests = []string{"kubernetes.md", "python.md", "typescript.md"}

// checkPages reports pages that are misplaced or missing in their index, and guides with untested examples.
func checkPages(t *tree) (out []finding) {
	for _, file := range t.texts {
		dir, name := path.Split(file.path)
		if !strings.HasPrefix(dir, "docs/") || path.Ext(name) != ".md" || name == "README.md" {
			continue
		}
		index, _ := fs.ReadFile(t.fsys, dir+"README.md") // a missing index lists no page
		isGuide := (dir == "docs/guides/" || dir == "docs/start/") && !slices.Contains(guidesWithOwnTests, name)
		switch {
		case dir == "docs/" || name != strings.ToLower(name):
			out = append(out, finding{file.path, 1, "a page needs a lower-case name in one of the parts of the manual"})
		case !bytes.Contains(index, []byte("]("+name+")")):
			out = append(out, finding{file.path, 1, "add the page to " + dir + "README.md"})
		case isGuide && uncheckedBlock.Match(file.data):
			out = append(out, finding{file.path, 1, "show commands with their output, in a block of the type console"})
		}
	}
	return out
}

// installedManual is the directory in which the packages have the directory docs.
const installedManual = "/usr/share/doc/concord/"

// withInventedPages are tests whose data contains names of pages.
var withInventedPages = []string{"test/lint/rules_test.go", "test/lint/manual_test.go", "tools/packages/markdown_test.go"}

// checkPageNames reports names of missing pages in code, scripts and charts. Help texts and messages
// must use the path of an installed page.
func checkPageNames(t *tree) (out []finding) {
	for _, file := range t.texts {
		if path.Ext(file.path) == ".md" || slices.Contains(withInventedPages, file.path) {
			continue
		}
		isCommand := inDirectory(path.Dir(file.path), "internal/cli") && !strings.HasSuffix(file.path, "_test.go") &&
			!bytes.Contains(file.data, []byte("\npackage main\n"))
		for i, line := range strings.Split(string(file.data), "\n") {
			if !strings.Contains(line, ".md") {
				continue
			}
			for _, m := range pageName.FindAllStringSubmatch(line, -1) {
				switch prefix, page := m[1], m[2]; {
				case prefix != installedManual && strings.Trim(prefix, "./") != "": // of another project or directory
				case !exists(t.fsys, page) && !exists(t.fsys, path.Join(path.Dir(file.path), page)):
					out = append(out, finding{file.path, i + 1, "the page " + page + " does not exist"})
				case isCommand && prefix != installedManual && !strings.HasPrefix(strings.TrimSpace(line), "//"):
					out = append(out, finding{file.path, i + 1, "users have this page as " + installedManual + page})
				}
			}
		}
	}
	return out
}
