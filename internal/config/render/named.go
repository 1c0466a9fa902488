package render

import (
	"context"
	"regexp"
	"strconv"
	"strings"

	"github.com/concord-kv/concord/internal/keys/keymirror"
)

// namedRead matches a read of a constant name in the canonical text of a template.
var namedRead = regexp.MustCompile(`\b(key|keyExists|keyOrDefault|ls|safeLs|tree|safeTree) ("(?:[^"\\]|\\.)*"|` + "`[^`]*`)")

// ReadNamed reads the keys whose names are constants, including those that Render does not reach after an error.
func (t *Template) ReadNamed(ctx context.Context, s *keymirror.Snapshot) {
	e := &execution{ctx: ctx, template: t, snapshot: s}
	for _, part := range t.parsed.Templates() {
		for _, found := range namedRead.FindAllStringSubmatch(part.Root.String(), -1) {
			if name, err := strconv.Unquote(found[2]); err == nil && strings.HasPrefix(found[1], "key") {
				_, _ = e.keyExists(name) // s records the result
			} else if err == nil {
				_, _ = e.list(allLevels, false)(name)
			}
		}
	}
}
