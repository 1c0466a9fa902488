package lint

import (
	"regexp"
	"testing"
)

// maxNodeMethods can only decrease.
const maxNodeMethods = 212

func TestNodeDoesNotGrow(t *testing.T) {
	method, count := regexp.MustCompile(`(?m)^func \((\w+ )?\*?Node\) `), 0
	for _, f := range loadRoot(t).packages()["internal/member"] {
		count += len(method.FindAll(f.source, -1))
	}
	if count == 0 || count > maxNodeMethods {
		t.Errorf("member.Node has %d methods, want 1 to %d; give a new function its own type, as in internal/member/backups",
			count, maxNodeMethods)
	}
}
