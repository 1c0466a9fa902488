package cli

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"regexp"
	"strings"
	"text/tabwriter"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/docs"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/kv"
)

const manualHelp = `Print a page of the manual of this version, in Markdown. Without PAGE, list the pages.

PAGE is a name from that list, or the target of a link in a page. You can omit the
directory if only one page has the name.

--search lists the sections that contain a word or the text of an error. It ignores case
and punctuation. If no section has the words in their order, it lists those with all words.`

func newManualCommand(std cmdutil.Streams) *cobra.Command {
	var search string
	cmd := &cobra.Command{
		Use:     "manual [PAGE]",
		Short:   "Print a page of the manual, or list or search the pages",
		Long:    manualHelp,
		Example: "  concord manual\n  concord manual start/tutorial | less\n  concord manual --search 'space exceeded'",
		Args:    cobra.MaximumNArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			pages, err := readPages(docs.Pages)
			if err != nil {
				return err
			}
			if search != "" && len(args) > 0 {
				return usererr.Usage(errors.New("--search accepts no PAGE"), "Put several words in quotes.")
			}
			if search != "" {
				return searchPages(std.Out, pages, search)
			}
			if len(args) == 0 {
				return listPages(std.Out, pages)
			}
			page, err := findPage(pages, args[0])
			if err != nil {
				return err
			}
			_, err = io.WriteString(std.Out, page.visibleText())
			return err
		},
		ValidArgsFunction: completePage,
	}
	cmd.Flags().StringVar(&search, "search", "", "list the sections that contain these words")
	return cmd
}

// hiddenLines matches the comments in a page, which contain instructions for tests and generators.
var hiddenLines = regexp.MustCompile(`(?ms)^<!--.*?-->\n?`)

// manualPage is a file of the manual.
type manualPage struct {
	name string // the path without .md, for example guides/restore
	text string
}

func (p manualPage) visibleText() string { return hiddenLines.ReplaceAllString(p.text, "") }

func (p manualPage) title() string {
	firstLine, _, _ := strings.Cut(p.text, "\n")
	return strings.TrimPrefix(firstLine, "# ")
}

// isListed reports whether p appears in the manual's list of pages. A user can still print an
// unlisted page.
func (p manualPage) isListed() bool {
	return path.Base(p.name) != "README" && !strings.HasPrefix(p.name, "contributing/")
}

func readPages(files fs.FS) (pages []manualPage, err error) {
	err = fs.WalkDir(files, ".", func(file string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		text, err := fs.ReadFile(files, file)
		pages = append(pages, manualPage{name: strings.TrimSuffix(file, ".md"), text: string(text)})
		return err
	})
	return pages, err
}

// listedPages returns the pages for users: the introductory ones, the guides, and the reference.
func listedPages(pages []manualPage) (listed []manualPage) {
	for _, part := range []string{"start", "guides", "reference"} {
		for _, page := range pages {
			if page.isListed() && path.Dir(page.name) == part {
				listed = append(listed, page)
			}
		}
	}
	return listed
}

func listPages(out io.Writer, pages []manualPage) error {
	table := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	for _, page := range listedPages(pages) {
		fmt.Fprintf(table, "%s\t%s\n", page.name, page.title())
	}
	return table.Flush()
}

// findPage returns the page for a name such as guides/restore, restore or
// ../guides/restore.md#verify.
func findPage(pages []manualPage, typed string) (manualPage, error) {
	name, _, _ := strings.Cut(typed, "#")
	name = strings.TrimSuffix(name, ".md")
	name = strings.TrimLeft(name, "./")
	name = strings.TrimPrefix(name, "docs/")

	var found manualPage
	var candidates []string
	for _, page := range pages {
		if page.name == name {
			return page, nil
		}
		if strings.HasSuffix(page.name, "/"+name) {
			found = page
			candidates = append(candidates, page.name)
		}
	}
	switch len(candidates) {
	case 0:
		return manualPage{}, usererr.WithHint(kv.Errorf(kv.NotFound, "the manual has no page %q", typed), "'concord manual' lists the pages.")
	case 1:
		return found, nil
	default:
		return manualPage{}, usererr.Usage(fmt.Errorf("several pages have the name %q", name), "Use "+strings.Join(candidates, " or ")+".")
	}
}

func completePage(_ *cobra.Command, args []string, _ string) (names []string, _ cobra.ShellCompDirective) {
	pages, _ := readPages(docs.Pages) // a completion cannot report errors
	for _, page := range pages {
		if len(args) == 0 && page.isListed() {
			names = append(names, page.name+"\t"+page.title())
		}
	}
	return names, cobra.ShellCompDirectiveNoFileComp
}
