package concordtest

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/concord-kv/concord/test/harness/need"
)

// TestGuideProgramRuns builds the first Go program of the guide and runs it twice. The second
// run must find the data of the first.
func TestGuideProgramRuns(t *testing.T) {
	need.Long(t)
	guide, err := os.ReadFile("../docs/guides/embedding.md")
	if err != nil {
		t.Fatal(err)
	}
	program := regexp.MustCompile("(?s)```go\n(.*?)```").FindSubmatch(guide)
	if program == nil {
		t.Fatal("the guide contains no Go program")
	}
	dir := t.TempDir()
	source, binary := filepath.Join(dir, "main.go"), filepath.Join(dir, "program")
	if err := os.WriteFile(source, program[1], 0o600); err != nil {
		t.Fatal(err)
	}
	if out, err := exec.Command("go", "build", "-o", binary, source).CombinedOutput(); err != nil {
		t.Fatalf("build: %v\n%s", err, out)
	}
	for _, want := range []string{"hello at revision 2\n", "hello at revision 3\n"} {
		run := exec.Command(binary)
		run.Dir = dir
		if out, err := run.CombinedOutput(); err != nil || string(out) != want {
			t.Errorf("output %q, error %v; want output %q", out, err, want)
		}
	}
}
