package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/concord-kv/concord/test/harness/cluster"
	"github.com/concord-kv/concord/test/harness/need"
)

// TestCrashWithoutLogReader crashes a member with SIGQUIT, after which the Go runtime prints as
// after a panic. The process must end although its log reader does not read. If the reader has
// continued, it must receive the report.
func TestCrashWithoutLogReader(t *testing.T) {
	need.Long(t)
	t.Parallel()
	for _, continued := range []bool{false, true} {
		t.Run(fmt.Sprintf("continued=%v", continued), func(t *testing.T) {
			t.Parallel()
			r, w, err := os.Pipe()
			if err != nil {
				t.Fatal(err)
			}
			defer func() { _ = r.Close() }()
			fillPipe(t, w)
			_ = w.Fd() // makes writes block, as in the pipe of a shell
			ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
			defer cancel()
			cmd := exec.CommandContext(ctx, "concord", "serve", "--data-dir", t.TempDir(), "--client-addr", "127.0.0.1:0")
			cmd.Stderr = w
			if err := errors.Join(cmd.Start(), w.Close()); err != nil {
				t.Fatal(err)
			}
			waitForStderr(t, ctx, cmd, os.DevNull)
			output := make(chan []byte, 1)
			if continued {
				go func() {
					text, _ := io.ReadAll(r) // an error is noticed as missing text
					output <- text
				}()
				waitForStderr(t, ctx, cmd, "pipe:")
			}
			_ = cmd.Process.Signal(syscall.SIGQUIT) // the exit code shows an error
			if err := cmd.Wait(); cmd.ProcessState.ExitCode() != 2 {
				t.Fatalf("the member ended with %v, want the exit code 2 of a crash", err)
			}
			if continued && !strings.Contains(string(<-output), "SIGQUIT: quit") {
				t.Error("the output does not contain the report of the crash")
			}
		})
	}
}

// waitForStderr waits until the name of the standard error of a process starts with prefix.
func waitForStderr(t *testing.T, ctx context.Context, cmd *exec.Cmd, prefix string) {
	t.Helper()
	err := cluster.Retry(ctx, time.Minute, func(context.Context) error {
		name, err := os.Readlink(fmt.Sprintf("/proc/%d/fd/2", cmd.Process.Pid))
		if err == nil && !strings.HasPrefix(name, prefix) {
			err = fmt.Errorf("standard error is %s, want %s", name, prefix)
		}
		return err
	})
	if err != nil {
		t.Error(err)
	}
}
