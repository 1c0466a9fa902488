package main

import (
	"slices"
	"testing"
	"testing/fstest"
)

func TestLinkedFiles(t *testing.T) {
	repository := fstest.MapFS{
		"README.md":              {Data: []byte("[a](docs/a.md#top) [web](https://example.com/b.md) [here](#top)")},
		"docs/a.md":              {Data: []byte("[back](../README.md) [directory](../deploy) [tests](../test)")},
		"deploy/a.conf":          {},
		"deploy/a.go":            {},
		"deploy/testdata/a.conf": {},
		"test/node_modules/a.md": {Data: []byte("[broken](missing.md)")},
		"unlinked.md":            {Data: []byte("[broken](missing.md)")},
	}
	files, err := linkedFiles(repository, "README.md")
	var got []string
	for _, f := range files {
		got = append(got, f.path)
	}
	want := []string{manualDir + "/README.md", manualDir + "/docs/a.md", manualDir + "/deploy/a.conf"}
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("linkedFiles = %v, %v; want %v", got, err, want)
	}
	if _, err := linkedFiles(repository, "unlinked.md"); err == nil {
		t.Error("a broken link causes no error")
	}
}
