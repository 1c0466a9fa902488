package main

import (
	"io/fs"
	"regexp"
	"strings"
)

// manualFiles matches the pages for users, and the examples.
var manualFiles = []string{
	"README.md", "docs/start/*.md", "docs/guides/*.md", "docs/reference/*.md", "api/*.md",
	"example*_test.go", "*/example*_test.go", "examples/*/main.go",
}

func readManual(root fs.FS) (texts []string, err error) {
	for _, pattern := range manualFiles {
		files, _ := fs.Glob(root, pattern) // the patterns are valid
		for _, file := range files {
			text, err := fs.ReadFile(root, file)
			if err != nil {
				return nil, err
			}
			texts = append(texts, string(text))
		}
	}
	return texts, nil
}

// shown contains the Go names that the manual shows.
type shown struct {
	packages map[string]bool
	names    map[string]bool // such as kv.Store
	members  map[string]bool // names of fields and methods, without their type
}

var (
	qualifiedName = regexp.MustCompile(`\b([a-z]\w*)\.[A-Z]\w*`)
	// bareName matches the start of a code span, as in `Secret` or `Node.Ready`.
	bareName = regexp.MustCompile("`\\*?([A-Z]\\w*)")
	// memberNames match a selector, a key of a struct literal, and a code span.
	memberNames = []*regexp.Regexp{regexp.MustCompile(`\.(?:\n\t+)?([A-Z]\w*)`), regexp.MustCompile(`\b([A-Z]\w*):`), bareName}
)

// findShown searches the texts for the names of a. Most code of the manual is no complete program,
// so the compiler cannot tell. A name without its package counts only in a text that uses this
// package, and a member only in a text that uses any. This leaves out the pages of other languages.
func findShown(a api, texts []string) shown {
	s := shown{packages: map[string]bool{}, names: map[string]bool{}, members: map[string]bool{}}
	for _, text := range texts {
		used := map[string]bool{}
		for _, match := range qualifiedName.FindAllStringSubmatch(text, -1) {
			if name, pkg := match[0], match[1]; a.lookup(name) != nil {
				s.names[name] = true
				used[pkg] = true
			}
		}
		if len(used) == 0 {
			continue
		}
		for pkg := range a {
			if used[pkg] || strings.Contains(text, "`"+pkg+"`") {
				s.packages[pkg] = true
			}
		}
		for _, match := range bareName.FindAllStringSubmatch(text, -1) {
			for pkg := range used {
				if name := pkg + "." + match[1]; a.lookup(name) != nil {
					s.names[name] = true
				}
			}
		}
		for _, pattern := range memberNames {
			for _, match := range pattern.FindAllStringSubmatch(text, -1) {
				s.members[match[1]] = true
			}
		}
	}
	return s
}
