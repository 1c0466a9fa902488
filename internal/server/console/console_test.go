package console

import (
	"io/fs"
	"regexp"
	"testing"
)

func TestFirstViewNeedsFewSmallFiles(t *testing.T) {
	page := load("ui/index.html")
	size, links := len(page.compressed), regexp.MustCompile(`(?:href|src)="(.*?)"`).FindAllSubmatch(page.plain, -1)
	for _, link := range links {
		f := load("ui/" + string(link[1]))
		size += len(f.compressed)
		if len(f.plain) == 0 {
			t.Errorf("%s is not embedded", link[1])
		}
	}
	if len(links) != 3 || size > 80<<10 {
		t.Errorf("got %d files with %d KiB, want an icon, a script and a style sheet with at most 80 KiB", len(links), size>>10)
	}
}

func TestLibrariesLoadOnDemand(t *testing.T) {
	imports := regexp.MustCompile(`import\("\./(.*?)"\)`).FindAllSubmatch(load("ui/lib/main.js").plain, -1)
	if len(imports) == 0 {
		t.Error("the script loads no library on demand")
	}
	for _, match := range imports {
		if _, err := fs.Stat(embedded, "ui/lib/"+string(match[1])); err != nil {
			t.Errorf("a library is not embedded: %v", err)
		}
	}
}

func TestCompressedSize(t *testing.T) {
	size := 0
	err := fs.WalkDir(embedded, "ui", func(name string, entry fs.DirEntry, err error) error {
		if err == nil && !entry.IsDir() {
			size += len(load(name).compressed)
		}
		return err
	})
	if err != nil || size > 300<<10 {
		t.Errorf("got %d KiB (%v), want at most 300", size>>10, err)
	}
}
