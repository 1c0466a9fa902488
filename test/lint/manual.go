package lint

import (
	"bytes"
	"io/fs"
	"path"
	"regexp"
	"slices"
	"strings"
)

var (
	// pageName matches a page of the manual with all directories before it, or a name such as those of version 0.2.0.
	pageName = regexp.MustCompile(`([\w./-]*?)\b(docs/[\w/-]+\.md|[A-Z][A-Z-]+\.md)`)
	// uncheckedBlock matches shell examples whose output .ci/manual does not check.
	uncheckedBlock = regexp.MustCompile("(?m)^```(sh|shell|bash)$")
)

// movedPage is the beginning of a page that only keeps old links working. It needs no entry in an index.
const movedPage = "# This page has moved\n"

// guidesWithOwnTests are not run by .ci/manual.
var guidesWithOwnTests = []string{"kubernetes.md", "python.md", "typescript.md"}

// checkPages reports pages that are misplaced or missing in their index, and guides with untested examples.
func checkPages(t *tree) (out []finding) {
	for _, file := range t.texts {
		dir, name := path.Split(file.path)
		if !strings.HasPrefix(dir, "docs/") || path.Ext(name) != ".md" || name == "README.md" {
			continue
		}
		if bytes.HasPrefix(file.data, []byte(movedPage)) {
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
