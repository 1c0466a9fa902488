package cli

import (
	"strings"
	"testing"
	"testing/fstest"

	"github.com/concord-kv/concord/internal/cli/clierr"
)

func testPages(t *testing.T) []manualPage {
	t.Helper()
	pages, err := readPages(fstest.MapFS{
		"README.md":              {Data: []byte("# Manual\n")},
		"contributing/design.md": {Data: []byte("# Design\n")},
		"guides/README.md":       {Data: []byte("# Guides\n")},
		"guides/keys.md":         {Data: []byte("# Write keys\n")},
		"reference/keys.md":      {Data: []byte("# Keys\n")},
		"start/tutorial.md":      {Data: []byte("# Tutorial\n")},
	})
	if err != nil {
		t.Fatal(err)
	}
	return pages
}

func TestListPages(t *testing.T) {
	const want = "start/tutorial  Tutorial\nguides/keys     Write keys\nreference/keys  Keys\n"
	var got strings.Builder
	if err := listPages(&got, testPages(t)); err != nil || got.String() != want {
		t.Errorf("got %q (%v), want %q", got.String(), err, want)
	}
}

func TestFindPage(t *testing.T) {
	pages := testPages(t)
	for _, c := range []struct {
		typed, want string
		exitCode    int
	}{
		{typed: "guides/keys", want: "guides/keys"},
		{typed: "docs/guides/keys.md", want: "guides/keys"},
		{typed: "../reference/keys.md#watches", want: "reference/keys"},
		{typed: "tutorial", want: "start/tutorial"},
		{typed: "design.md", want: "contributing/design"},
		{typed: "README.md", want: "README"},
		{typed: "keys", exitCode: clierr.ExitUsage},
		{typed: "orial", exitCode: clierr.ExitNotFound},
		{typed: "", exitCode: clierr.ExitNotFound},
	} {
		page, err := findPage(pages, c.typed)
		if page.name != c.want || err != nil && clierr.ExitCode(err) != c.exitCode {
			t.Errorf("%q: got the page %q and the error %v, want %q and the exit code %d", c.typed, page.name, err, c.want, c.exitCode)
		}
	}
}
