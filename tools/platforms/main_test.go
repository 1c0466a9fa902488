package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestCheck(t *testing.T) {
	dir := t.TempDir()
	for name, text := range map[string]string{
		"go.mod":    "module example\n\ngo 1.26\n",
		"a.go":      "package a\n\nimport \"syscall\"\n\nfunc F() { _ = syscall.Kill }\n",
		"a_test.go": "package a\n\nimport \"syscall\"\n\nfunc g() { _ = syscall.SysProcAttr{Pdeathsig: 1} }\n",
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for _, c := range []struct {
		platform string
		tests    bool
		want     string
	}{{"darwin/arm64", false, ""}, {"linux/arm64", true, ""}, {"darwin/arm64", true, "Pdeathsig"}, {"windows/amd64", false, "syscall.Kill"}} {
		problems, err := check(dir, c.platform, c.tests)
		got := strings.Join(problems, "\n")
		if err != nil || !strings.Contains(got, c.want) || (got == "") != (c.want == "") {
			t.Errorf("%+v: got %q and the error %v", c, got, err)
		}
	}
}
