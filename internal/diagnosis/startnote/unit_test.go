package startnote

import (
	"os"
	"slices"
	"strings"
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
	if _, next, _ := (unit{"ActiveState": "failed", "ExecMainStatus": "4"}).explain(t.Context()); next != "" {
		t.Errorf("got %q", next)
	}
}

func TestFencedMemberIsNotSimplyStarted(t *testing.T) {
	t.Setenv("PATH", "")
	for _, u := range []unit{{"LoadState": "masked"}, {"UnitFileState": "disabled"}, {"ActiveState": "inactive"}, {"ActiveState": "failed"}} {
		if _, next, _ := u.explain(t.Context()); !strings.HasPrefix(next, "unless") {
			t.Errorf("%v: got %q", u, next)
		}
		u["ExecMainStatus"] = "4"
		if _, next, _ := u.explain(t.Context()); next != "" {
			t.Errorf("%v: got %q", u, next)
		}
	}
}
