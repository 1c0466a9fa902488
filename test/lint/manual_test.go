package lint

import (
	"os"
	"strings"
	"testing"
)

func TestManual(t *testing.T) {
	tr := loadRoot(t)
	report(t, checkPages(tr))
	report(t, checkPageNames(tr))
	report(t, checkManualCommands(tr))
}

// Messages, charts and bookmarks of released versions name these pages. Add the new pages of each
// release to the list.
func TestReleasedPagesExist(t *testing.T) {
	list, err := os.ReadFile("testdata/released-pages.txt")
	if err != nil {
		t.Fatal(err)
	}
	for _, page := range strings.Fields(string(list)) {
		if !exists(os.DirFS(root), page) {
			t.Errorf("a release contains %s; keep the file, with the first line %q and a link", page, movedPage)
		}
	}
}

func TestManualRules(t *testing.T) {
	const guide, index, help = "docs/guides/b.md", "docs/guides/README.md", "package cli\nconst help = "
	for _, c := range []struct {
		rule       func(*tree) []finding
		path, text string
		want       int
	}{
		{checkPages, guide, "```console\n$ true\n```", 0},
		{checkPages, guide, "```sh\ntrue\n```", 1},
		{checkPages, guide, "```shell\ntrue\n```", 1},
		{checkPages, guide, "```shell\nkubectl get pods\n```", 0},
		{checkPages, "docs/guides/c.md", "", 1},
		{checkPages, "docs/guides/c.md", movedPage, 0},
		{checkPages, "docs/c.md", "", 1},
		{checkPageNames, "deploy/a.yaml", "# docs/guides/a.md, https://example.com/docs/c.md", 0},
		{checkPageNames, "deploy/a.yaml", "# docs/guides/c.md, ../docs/BACKUP.md, SECURE.md", 3},
		{checkPageNames, "internal/cli/a.go", help + `"/usr/share/doc/concord/docs/guides/a.md"`, 1},
		{checkPageNames, "internal/cli/a.go", help + `"docs/guides/a.md"`, 1},
		{checkPageNames, "internal/cli/a.go", "// See docs/guides/a.md.\npackage cli", 0},
		{checkManualCommands, "internal/cli/a.go", help + `"See 'concord manual guides/a'."`, 0},
		{checkManualCommands, "internal/cli/a.go", help + "`See 'concord\nmanual guides/c'.`", 1},
		{checkManualCommands, "docs/guides/c.md", movedPage + "`concord manual guides/c`", 1},
	} {
		found := c.rule(sources(t, index, "[a](a.md) [b](b.md)", "docs/guides/a.md", "", c.path, c.text))
		if len(found) != c.want {
			t.Errorf("%s with %.60q: findings %v, want %d", c.path, c.text, found, c.want)
		}
	}
}
