package lint

import (
	"bytes"
	"fmt"
	"path"
	"regexp"
	"strings"
	"unicode/utf8"
)

// maxCommentColumns is the width of comments. A tab counts as four columns.
const maxCommentColumns = 100

// These patterns match a line of prose in a comment. Tables and examples are indented further, and
// directives have no space.
var (
	slashComment  = regexp.MustCompile(`^\s*// ( *(-|\d+\.) )?\S`)
	scriptComment = regexp.MustCompile(`^\s*(//|/\*\*|\*) \S`)
	hashComment   = regexp.MustCompile(`^\s*# \S`)
)

var generatedHeader = regexp.MustCompile(`DO NOT EDIT|auto-generated`)

// commentPattern returns nil if the file is no handwritten source code. The files in deploy are
// exempt, because a package manager asks the operator about each change of one.
func commentPattern(f text) *regexp.Regexp {
	foreign := strings.Contains(f.path, "testdata/") || strings.Contains(f.path, "vendor/") || strings.Contains(f.path, "dist/")
	if foreign || inDirectory(path.Dir(f.path), "deploy") || generatedHeader.Match(f.data[:min(len(f.data), 200)]) {
		return nil
	}
	switch path.Ext(f.path) {
	case ".go", ".proto", ".c":
		return slashComment
	case ".js", ".ts":
		return scriptComment
	case ".py", ".sh", ".mk":
		return hashComment
	}
	if bytes.HasPrefix(f.data, []byte("#!")) {
		return hashComment
	}
	return nil
}

// checkCommentWidths reports comment lines that are too wide, unless they contain a URL or the
// output of an example.
func checkCommentWidths(t *tree) (out []finding) {
	for _, f := range t.texts {
		comment := commentPattern(f)
		if comment == nil {
			continue
		}
		inOutput := false
		for i, line := range strings.Split(string(f.data), "\n") {
			if strings.HasSuffix(line, "// Output:") || line == "}" {
				inOutput = line != "}"
			}
			n := utf8.RuneCountInString(line) + 3*strings.Count(line, "\t")
			if n > maxCommentColumns && comment.MatchString(line) && !inOutput && !strings.Contains(line, "://") {
				out = append(out, finding{f.path, i + 1, fmt.Sprintf("the comment has %d columns; wrap it at %d", n, maxCommentColumns)})
			}
		}
	}
	return out
}
