package cluster

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

func startShell(t *testing.T, script string) (p *Process, logFile string) {
	t.Helper()
	logFile = filepath.Join(t.TempDir(), "log")
	p, err := Start(exec.Command("sh", "-c", script), logFile)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(p.Kill)
	return p, logFile
}

func TestProcessOutput(t *testing.T) {
	p, logFile := startShell(t, "echo address 1.2.3.4; echo end >&2")
	if got, err := p.WaitFor(regexp.MustCompile(`address (\S+)\n`)); err != nil || got != "1.2.3.4" {
		t.Errorf("WaitFor returned %q and error %v, want 1.2.3.4", got, err)
	}
	if got, err := p.WaitFor(regexp.MustCompile("port")); err == nil || !strings.Contains(err.Error(), "ended") {
		t.Errorf("WaitFor returned %q and error %v, want the error that the process ended", got, err)
	}
	const want = "address 1.2.3.4\nend\n"
	if got := p.Output(); got != want {
		t.Errorf("output %q, want %q", got, want)
	}
	if got, err := os.ReadFile(logFile); string(got) != want {
		t.Errorf("log file %q and error %v, want %q", got, err, want)
	}
}

func TestTerminate(t *testing.T) {
	for script, want := range map[string]string{
		"trap 'exit 0' TERM": "",
		"trap 'exit 3' TERM": "exit status 3",
	} {
		p, _ := startShell(t, script+"; echo ready; while :; do sleep 0.01; done")
		if _, err := p.WaitFor(regexp.MustCompile("ready")); err != nil {
			t.Fatal(err)
		}
		got := ""
		if err := p.Terminate(); err != nil {
			got = err.Error()
		}
		if got != want {
			t.Errorf("%s: Terminate returned error %q, want %q", script, got, want)
		}
	}
}
