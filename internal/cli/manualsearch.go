package cli

import (
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"text/tabwriter"

	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/kv"
)

var (
	headingLine = regexp.MustCompile(`^#+ +(.*\S)`)
	notInAnchor = regexp.MustCompile(`[^\pL\pN_ -]`)
	linkTarget  = regexp.MustCompile(`\]\([^)]*\)`)
	// searchWord keeps the dashes inside a word, so that --join-only does not match "join only".
	searchWord = regexp.MustCompile(`[\pL\pN_]+(-[\pL\pN_]+)*`)
)

// manualSection is a heading of a page, and the text up to the next heading.
type manualSection struct {
	target  string // for example guides/restore#practise
	heading string
	text    string // begins with the heading
}

func (p manualPage) sections() (sections []manualSection) {
	inCode := false
	for line := range strings.Lines(p.visibleText()) {
		if strings.HasPrefix(line, "```") {
			inCode = !inCode
		}
		if m := headingLine.FindStringSubmatch(line); m != nil && !inCode {
			section := manualSection{target: p.name, heading: strings.ReplaceAll(m[1], "`", "")}
			if len(sections) > 0 {
				section.target += "#" + anchorOf(m[1])
			}
			sections = append(sections, section)
		}
		if len(sections) > 0 {
			sections[len(sections)-1].text += line
		}
	}
	return sections
}

func anchorOf(heading string) string {
	return strings.ReplaceAll(notInAnchor.ReplaceAllString(strings.ToLower(heading), ""), " ", "-")
}

// wordsOf returns the words of a text in lower case, without punctuation and targets of links.
func wordsOf(text string) []string {
	return searchWord.FindAllString(strings.ToLower(linkTarget.ReplaceAllString(text, " ")), -1)
}

// findSections returns the sections that contain the words in their order, beginning with those
// that have them in the heading. If there are none, it returns those that contain each word.
func findSections(pages []manualPage, words []string) []manualSection {
	phrase := strings.Join(words, " ")
	var inHeading, inText, scattered []manualSection
	for _, page := range pages {
		for _, section := range page.sections() {
			text := strings.Join(wordsOf(section.text), " ")
			isMissing := func(word string) bool { return !strings.Contains(text, word) }
			switch {
			case strings.Contains(strings.Join(wordsOf(section.heading), " "), phrase):
				inHeading = append(inHeading, section)
			case strings.Contains(text, phrase):
				inText = append(inText, section)
			case !slices.ContainsFunc(words, isMissing):
				scattered = append(scattered, section)
			}
		}
	}
	if exact := slices.Concat(inHeading, inText); len(exact) > 0 {
		return exact
	}
	return scattered
}

// searchPages prints the sections that match a user's text.
func searchPages(out io.Writer, pages []manualPage, typed string) error {
	words := wordsOf(typed)
	if len(words) == 0 {
		return usererr.Usagef("--search needs a word, but got %q", typed)
	}
	found := findSections(listedPages(pages), words)
	if len(found) == 0 {
		return usererr.WithHint(kv.Errorf(kv.NotFound, "no section of the manual contains %q", typed),
			"Use fewer words, and omit the names and numbers of your cluster.")
	}
	table := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	for _, section := range found {
		fmt.Fprintf(table, "%s\t%s\n", section.target, section.heading)
	}
	return table.Flush()
}
