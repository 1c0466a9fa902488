package lint

import (
	"io/fs"
	"os"
	"regexp"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/concord-kv/concord/test/harness/changelog"
)

func TestManual(t *testing.T) {
	tr := loadRoot(t)
	report(t, checkPages(tr))
	report(t, checkPageNames(tr))
	report(t, checkManualCommands(tr))
}

// missingPages returns a break for each page of the list that does not exist. Its name is the
// argument of 'concord manual'.
func missingPages(fsys fs.FS, list string) (breaks []changelog.Break) {
	for page := range strings.FieldsSeq(list) {
		if !exists(fsys, page) {
			name := strings.TrimSuffix(strings.TrimPrefix(page, "docs/"), ".md")
			breaks = append(breaks, changelog.Break{Name: name, Problem: "the page " + page + " does not exist"})
		}
	}
	return breaks
}

// Messages and alerts of the last release name the pages that its manual lists for users.
func TestReleasedPagesExist(t *testing.T) {
	missing := missingPages(os.DirFS(root), readFiles(t, "test/lint/testdata/released-pages.txt"))
	if err := changelog.Check(readFiles(t, "CHANGELOG.md"), missing); err != nil {
		t.Error(err)
	}
}

func TestMissingPageNeedsTheChangelog(t *testing.T) {
	const list, hint = "docs/guides/a.md\ndocs/guides/b.md\n", "write `guides/b`"
	current := fstest.MapFS{"docs/guides/a.md": {}}
	for section, isNamed := range map[string]bool{
		"- The page `guides/b` is now part of `guides/a`.": true,
		"- The page guides/b is gone.":                     false,
		"- The page `guides/backup` is gone.":              false,
		"\n## 1\n- The page `guides/b` is new.":            false,
	} {
		err := changelog.Check("# Changelog\n\n## 2\n"+section, missingPages(current, list))
		switch {
		case isNamed && err != nil:
			t.Errorf("%q: got the error %v, want none", section, err)
		case !isNamed && (err == nil || !strings.Contains(err.Error(), hint)):
			t.Errorf("%q: got the error %v, want one with %q", section, err, hint)
		}
	}
}

// The checks of compatibility read the first section. That of an earlier version could excuse a
// break that users do not read about before they upgrade.
func TestChangelogStartsWithTheCurrentVersion(t *testing.T) {
	version := regexp.MustCompile(`const Version = "(.+)"`).FindStringSubmatch(readFiles(t, "internal/member/version.go"))[1]
	got := regexp.MustCompile(`(?m)^## .*`).FindString(readFiles(t, "CHANGELOG.md"))
	if want := "## " + version; got != want {
		t.Errorf("the first section of CHANGELOG.md is %q, want %q", got, want)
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
		{checkPages, "docs/c.md", "", 1},
		{checkPageNames, "deploy/a.yaml", "# docs/guides/a.md, https://example.com/docs/c.md", 0},
		{checkPageNames, "deploy/a.yaml", "# docs/guides/c.md, ../docs/BACKUP.md, SECURE.md", 3},
		{checkPageNames, "internal/cli/a.go", help + `"/usr/share/doc/concord/docs/guides/a.md"`, 1},
		{checkPageNames, "internal/cli/a.go", help + `"docs/guides/a.md"`, 1},
		{checkPageNames, "internal/cli/a.go", "// See docs/guides/a.md.\npackage cli", 0},
		{checkManualCommands, "internal/cli/a.go", help + `"See 'concord manual guides/a'."`, 0},
		{checkManualCommands, "internal/cli/a.go", help + "`See 'concord\nmanual guides/c'.`", 1},
	} {
		found := c.rule(sources(t, index, "[a](a.md) [b](b.md)", "docs/guides/a.md", "", c.path, c.text))
		if len(found) != c.want {
			t.Errorf("%s with %.60q: findings %v, want %d", c.path, c.text, found, c.want)
		}
	}
}
