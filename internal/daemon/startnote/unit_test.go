package startnote

import (
	"os"
	"slices"
	"testing"
)

func TestOverridesHideSecrets(t *testing.T) {
	t.Chdir(t.TempDir())
	const content = "[Service]\n#User=CANARY\nEnvironment=A=CANARY \\\n KeyFile=CANARY\n" +
		"ExecStart=/a CANARY\nSetCredential=a:CANARY\nLimitCPU=5\n"
	if err := os.WriteFile("a.conf", []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	want := []string{"a.conf sets Environment, ExecStart, SetCredential, LimitCPU=5"}
	if got := (unit{"DropInPaths": "a.conf"}).overrides(); !slices.Equal(got, want) {
		t.Errorf("got %q", got)
	}
}

func TestNoRestartIsAdvisedForARemovedMember(t *testing.T) {
	t.Setenv("PATH", "")
	if _, next := (unit{"ActiveState": "failed", "ExecMainStatus": "4"}).explain(t.Context()); next != "" {
		t.Errorf("got %q", next)
	}
}
