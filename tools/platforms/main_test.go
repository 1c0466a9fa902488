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
		"go.mod":    "module example\n\ngo 1.27\n",
		"a.go":      "package a\n\nimport \"syscall\"\n\nfunc F() { _ = syscall.Kill }\n",
		"b.go":      "//go:build long\n\npackage a\n\nvar _ = missing\n",
		"a_test.go": "package a\n\nimport \"syscall\"\n\nfunc g() { _ = syscall.SysProcAttr{Pdeathsig: 1} }\n",
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for _, c := range []struct {
		platform, tags string
		tests          bool
		want           string
	}{
		{platform: "darwin/arm64"},
		{platform: "linux/arm64", tests: true},
		{platform: "linux/arm64", tags: "long,netns", want: "missing"},
		{platform: "darwin/arm64", tests: true, want: "Pdeathsig"},
		{platform: "windows/amd64", want: "syscall.Kill"},
	} {
		problems, err := check(dir, c.platform, c.tags, c.tests)
		got := strings.Join(problems, "\n")
		if err != nil || !strings.Contains(got, c.want) || (got == "") != (c.want == "") {
			t.Errorf("%+v: got %q and the error %v", c, got, err)
		}
	}
}
