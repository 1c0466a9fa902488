package console

import (
	"bytes"
	"io/fs"
	"path"
	"regexp"
	"strings"
	"testing"
)

// references matches the files that a page or a module loads at once, but not those of import().
var references = regexp.MustCompile(`(?m)(?:^import .* from '|(?:href|src)=")([\w./]+\.(?:js|css|svg))['"]`)

func addWithReferences(t *testing.T, sizes map[string]int, name string) {
	if _, known := sizes[name]; known {
		return
	}
	f := load(name)
	if sizes[name] = len(f.compressed); len(f.plain) == 0 {
		t.Errorf("%s is missing", name)
	}
	for _, match := range references.FindAllSubmatch(f.plain, -1) {
		if target := string(match[1]); path.Ext(target) == ".js" || path.Ext(name) == ".html" {
			addWithReferences(t, sizes, path.Join(path.Dir(name), target))
		}
	}
}

func TestCompressedSize(t *testing.T) {
	sizes := map[string]int{}
	check := func(what string, limit int) {
		total := 0
		for _, size := range sizes {
			total += size
		}
		t.Logf("%s: %d files, %d KiB", what, len(sizes), total>>10)
		if total > limit {
			t.Errorf("%s: got %d bytes, want at most %d", what, total, limit)
		}
	}
	addWithReferences(t, sizes, "ui/index.html")
	addWithReferences(t, sizes, "ui/views/overview/view.js")
	check("first view", 80<<10)
	page := load("ui/index.html").plain
	for name := range sizes {
		if path.Ext(name) == ".js" && !bytes.Contains(page, []byte(`"`+strings.TrimPrefix(name, "ui/")+`"`)) {
			t.Errorf("index.html does not preload %s, which the first view needs", name)
		}
	}
	err := fs.WalkDir(embedded, "ui", func(name string, _ fs.DirEntry, err error) error {
		if contentTypes[path.Ext(name)] != "" {
			addWithReferences(t, sizes, name)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	check("all files", 300<<10)
}

func TestWithoutComments(t *testing.T) {
	const code = "/** @type {A} */ (a).b('//c'); /** d */\nf();\n"
	if got := string(withoutComments([]byte("// a\n  /**\n   * b\n   */\n" + code + "/** e */"))); got != "\n\n\n\n"+code {
		t.Errorf("got %q, want four empty lines and %q", got, code)
	}
}
