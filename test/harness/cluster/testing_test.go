package cluster

import (
	"bytes"
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

// recorder is a test that only records its errors.
type recorder struct {
	testing.TB
	errors int
}

func (r *recorder) Errorf(string, ...any) { r.errors++ }

func TestStartForReportsUnnoticedExit(t *testing.T) {
	for _, wait := range []bool{false, true} {
		r := new(recorder)
		t.Run("", func(t *testing.T) {
			r.TB = t
			p := StartFor(r, exec.Command("sh", "-c", "exit 3"))
			<-p.Ended
			if exit := (*exec.ExitError)(nil); wait && (!errors.As(p.Wait(), &exit) || exit.ExitCode() != 3) {
				t.Errorf("Wait returned %v, want the exit code 3", p.Wait())
			}
		})
		if reported := r.errors > 0; reported == wait {
			t.Errorf("with a call of Wait: %v; the test has %d errors", wait, r.errors)
		}
	}
}

func TestOwnWriterIsKept(t *testing.T) {
	var out bytes.Buffer
	cmd := exec.Command("sh", "-c", "echo result; echo log >&2")
	cmd.Stdout = &out
	p := StartFor(t, cmd)
	if err := p.Wait(); err != nil || out.String() != "result\n" || p.Output() != "log\n" {
		t.Errorf("got error %v, standard output %q and recorded output %q", err, &out, p.Output())
	}
}

func TestUntilRepeats(t *testing.T) {
	calls := 0
	Until(t, "the third call", func(context.Context) error {
		calls++
		if calls < 3 {
			return errors.New("too early")
		}
		return nil
	})
	if calls != 3 {
		t.Errorf("got %d calls, want 3", calls)
	}
}

func TestRootSkipsNestedModules(t *testing.T) {
	t.Chdir(filepath.Join("..", "..", "programs", "faults"))
	root, err := Root()
	if _, missing := os.Stat(filepath.Join(root, "cmd", "concord")); err != nil || missing != nil {
		t.Errorf("Root returned %q and error %v: %v", root, err, missing)
	}
	t.Chdir(string(filepath.Separator))
	if root, err := Root(); err == nil {
		t.Errorf("Root returned %q outside the repository, want an error", root)
	}
}
