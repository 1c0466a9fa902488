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
	// pageName matches the path of a page of the manual, including any leading directories. It also
	// matches upper-case file names, such as SECURITY.md.
	pageName = regexp.MustCompile(`([\w./-]*?)\b(docs/[\w/-]+\.md|[A-Z][A-Z-]+\.md)`)
	// uncheckedBlock matches shell examples whose output .ci/manual does not check.
	uncheckedBlock = regexp.MustCompile("(?m)^```(sh|shell|bash)$")
	// kubernetesBlock matches the start of a kubectl or helm example in the manual. These examples
	// are run by test/kubernetes instead of the script .ci/manual.
	kubernetesBlock = regexp.MustCompile("(?m)^```shell\n(kubectl|helm) ")
)

// guidesWithOwnTests have commands that another test runs, and not .ci/manual.
var guidesWithOwnTests = []string{"kubernetes.md", "migration.md", "python.md", "typescript.md"}

// checkPages checks the pages of the manual. Each must be in a subdirectory of docs, and be listed
// in the README.md there. Guides must not contain untested examples.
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
		case isGuide && uncheckedBlock.Match(kubernetesBlock.ReplaceAll(file.data, nil)):
			out = append(out, finding{file.path, 1, "show commands with their output, in a block of the type console"})
		}
	}
	return out
}

// withInventedPages lists the test files that mention pages of the manual that do not exist, as
// test data.
var withInventedPages = []string{
	"test/lint/rules_test.go", "test/lint/manual_test.go", "test/lint/testdata/released-pages.txt", "tools/packages/markdown_test.go",
}

// checkPageNames checks references to manual pages in code, scripts and charts. Each page must
// exist. Help texts and messages must not refer to a page by its file path, because users may have
// only the executable.
func checkPageNames(t *tree) (out []finding) {
	for _, file := range t.texts {
		if path.Ext(file.path) == ".md" || slices.Contains(withInventedPages, file.path) {
			continue
		}
		for i, line := range strings.Split(string(file.data), "\n") {
			if !strings.Contains(line, ".md") {
				continue
			}
			isComment := strings.HasPrefix(strings.TrimSpace(line), "//")
			for _, m := range pageName.FindAllStringSubmatch(line, -1) {
				prefix, page := m[1], m[2]
				switch {
				case printsMessages(file) && !isComment:
					out = append(out, finding{file.path, i + 1, "name the page " + page + " as 'concord manual PART/PAGE'"})
				case strings.Trim(prefix, "./") != "": // of another project or directory
				case !exists(t.fsys, page) && !exists(t.fsys, path.Join(path.Dir(file.path), page)):
					out = append(out, finding{file.path, i + 1, "the page " + page + " does not exist"})
				}
			}
		}
	}
	return out
}

// printsMessages reports whether the file belongs to the code that writes help texts and messages
// for users.
func printsMessages(file text) bool {
	if strings.HasSuffix(file.path, "_test.go") {
		return false
	}
	dirs := []string{"internal/cli", "internal/daemon", "internal/input", "internal/setup"}
	return slices.ContainsFunc(dirs, func(dir string) bool { return inDirectory(file.path, dir) })
}

// manualCommand matches a command that prints a page. A help text can have a line break between its
// words.
var manualCommand = regexp.MustCompile(`concord\s+manual\s+([a-z]+/[\w/-]+)`)

// checkManualCommands reports commands 'concord manual PAGE' whose page is missing.
func checkManualCommands(t *tree) (out []finding) {
	for _, file := range t.texts {
		if slices.Contains(withInventedPages, file.path) {
			continue
		}
		for _, m := range manualCommand.FindAllSubmatchIndex(file.data, -1) {
			page := "docs/" + string(file.data[m[2]:m[3]]) + ".md"
			if !exists(t.fsys, page) {
				line := 1 + bytes.Count(file.data[:m[0]], []byte("\n"))
				out = append(out, finding{file.path, line, "the page " + page + " does not exist"})
			}
		}
	}
	return out
}
