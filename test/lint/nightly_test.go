//go:build linux

package lint

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// fakeMake notes the name of its suite, and fails if that name is in FAILING.
const fakeMake = `#!/bin/sh
suite=${2#SUITE=}
printf '%s ' "$suite" >>"$CALLS"
case " $FAILING " in *" $suite "*) exit 2 ;; esac
`

// Each step continues with the results of the earlier ones. With MINUTES=0, a piece is one suite.
func TestNightlyRunsInPieces(t *testing.T) {
	dir := t.TempDir()
	calls, results := filepath.Join(dir, "calls"), filepath.Join(dir, "results")
	if err := os.WriteFile(filepath.Join(dir, "make"), []byte(fakeMake), 0o700); err != nil {
		t.Fatal(err)
	}
	const failed, usage, incomplete = 1, 2, 3
	for _, step := range []struct {
		env        []string
		args       string
		wantSuites string
		wantStatus int
	}{
		{args: "--status simulator", wantStatus: incomplete},
		{args: "simulator", env: []string{"MINUTES=0"}, wantSuites: "sim", wantStatus: incomplete},
		{args: "simulator", env: []string{"MINUTES=0", "FAILING=lasting"}, wantSuites: "lasting", wantStatus: failed},
		{args: "simulator", env: []string{"MINUTES=9", "FAILING=lasting shape"}, wantSuites: "shape formation lasting", wantStatus: failed},
		{args: "simulator", env: []string{"MINUTES=0", "FAILING=shape"}, wantSuites: "shape", wantStatus: failed},
		{args: "simulator", env: []string{"MINUTES=9", "SHORT=true"}, wantSuites: "lasting shape"},
		{args: "--status simulator", env: []string{"SHORT=true"}},
		{args: "--status simulator", wantStatus: incomplete},
		{args: "simulator", env: []string{"MINUTES=9"}, wantSuites: "lasting shape"},
		{args: "simulator", env: []string{"MINUTES=9"}},
		{args: "sim shape", env: []string{"FAILING=sim"}, wantSuites: "sim shape", wantStatus: failed},
		{args: "--status simulator", wantStatus: failed},
		{args: "simm", wantStatus: usage},
		{args: "sim", env: []string{"MINUTES=20m"}, wantStatus: usage},
	} {
		if err := os.WriteFile(calls, nil, 0o600); err != nil {
			t.Fatal(err)
		}
		script := exec.CommandContext(t.Context(), "bash", filepath.Join(root, ".ci/nightly"))
		script.Args = append(script.Args, strings.Fields(step.args)...)
		script.Env = append(step.env, "PATH="+dir+":"+os.Getenv("PATH"), "CALLS="+calls, "RESULTS="+results)
		output, err := script.CombinedOutput()
		ran, _ := os.ReadFile(calls)
		if got := strings.TrimSpace(string(ran)); got != step.wantSuites || script.ProcessState.ExitCode() != step.wantStatus {
			t.Fatalf("%+v: ran %q, and ended with %v:\n%s", step, got, err, output)
		}
	}
}
