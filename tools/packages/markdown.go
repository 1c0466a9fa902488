package main

import (
	"io/fs"
	"path"
	"regexp"
	"strings"
)

// manualDir is the directory in which Concord's Linux packages install the manual.
const manualDir = "/usr/share/doc/concord"

var relativeLink = regexp.MustCompile(`\]\(([^)#:\s]+)[#)]`)

// linkedFiles returns the named files and all files that their links lead to. The files keep their
// relative paths, so that the links work in the installed manual. Go source and test data are
// omitted. So are linked directories outside deploy, in which tests leave their files.
func linkedFiles(repository fs.FS, names ...string) (all []document, err error) {
	seen := map[string]bool{}
	add := func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		hasExamples := strings.HasPrefix(name+"/", "deploy/") && entry.Name() != "testdata"
		if entry.IsDir() && !hasExamples {
			return fs.SkipDir
		}
		if entry.IsDir() || seen[name] || path.Ext(name) == ".go" {
			return nil
		}
		seen[name] = true
		data, err := fs.ReadFile(repository, name)
		all = append(all, document{path: path.Join(manualDir, name), data: data})
		if path.Ext(name) == ".md" {
			for _, link := range relativeLink.FindAllSubmatch(data, -1) {
				names = append(names, path.Join(path.Dir(name), string(link[1])))
			}
		}
		return err
	}
	for i := 0; i < len(names) && err == nil; i++ {
		err = fs.WalkDir(repository, names[i], add)
	}
	return all, err
}
