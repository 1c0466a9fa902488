package main

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
)

func TestSkippedTestsRemainUntilTheyRun(t *testing.T) {
	file := filepath.Join(t.TempDir(), "results")
	event := func(test, output, action string) string {
		const format = `{"Package":"p","Test":%q,"Action":%q,"Output":%q}`
		return fmt.Sprintf(format+format, test, "output", output+"\n", test, action, "")
	}
	for i, step := range []struct{ command, in, want string }{
		{"add", event("A", "quiet", "pass") + event("B/x.y", " needs root", "skip") + event("C", "needs time", "skip"), ""},
		{"args", "", "-run=^B$/^x\\.y$|^C$\np\n"},
		{"add", event("A", "needs a user", "skip") + event("C", "wrong", "fail") + event("D", "panic", "cont"), "wrong\nunfinished: p D\npanic\n"},
		{"skipped", "", "p B/x.y: needs root\n"},
		{"add", event("B/x.y", "", "pass"), ""},
		{"args", "", ""},
	} {
		var out strings.Builder
		if err := run(step.command, file, strings.NewReader(step.in), &out); err != nil || out.String() != step.want {
			t.Errorf("step %d: got %q, %v; want %q", i, out.String(), err, step.want)
		}
	}
}
