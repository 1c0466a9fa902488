package render

import (
	"context"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/concord-kv/concord/internal/keys/keymirror"
)

// constant matches a string literal in a template action, in the form in which the template parser
// prints the action.
var constant = regexp.MustCompile(`"(?:[^"\\]|\\.)*"|` + "`[^`]*`")

// maxNamed is the maximum number of string constants in a template that [Template.ReadNamed] tries
// as key names. Each key that it reads is listed in this process's status report, whose size is
// limited.
const maxNamed = 100

// ReadNamed guesses which keys the template needs, and reads them from s. It tries each string
// constant of the template as a key and as a prefix. Use it after a failed Render, which has read
// only the keys before the error.
func (t *Template) ReadNamed(ctx context.Context, s *keymirror.Snapshot) {
	var names []string
	for _, part := range t.parsed.Templates() {
		for _, action := range strings.Split(part.Root.String(), "}}") {
			_, action, _ = strings.Cut(action, "{{")
			names = append(names, constant.FindAllString(action, -1)...)
		}
	}
	slices.Sort(names)
	names = slices.Compact(names)
	e := &execution{ctx: ctx, template: t, snapshot: s}
	for _, quoted := range names[:min(len(names), maxNamed)] {
		if name, _ := strconv.Unquote(quoted); strings.Trim(name, "/") != "" {
			_, _ = e.keyExists(name) // s records the results
			_, _ = e.list(allLevels, false)(name)
		}
	}
}
