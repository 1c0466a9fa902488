//go:build unix

package childprocess_test

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/sys/childprocess"
)

// TestMain runs a program with package childprocess if the environment contains RUN_PROGRAM. Tests
// use this to send signals to the process that calls Run.
func TestMain(m *testing.M) {
	childprocess.EnableGuard()
	if os.Getenv("RUN_PROGRAM") == "" {
		// The children of this process must not inherit an ignored signal, for example from nohup.
		for _, s := range []os.Signal{syscall.SIGHUP, syscall.SIGINT} {
			if signal.Ignored(s) {
				signal.Notify(make(chan os.Signal, 1), s)
			}
		}
		os.Setenv("GORACE", "atexit_sleep_ms=10 "+os.Getenv("GORACE")) // the default is one second
		os.Exit(m.Run())
	}
	ctx, _ := childprocess.NotifyContext(context.Background())
	o := childprocess.Options{WholeGroup: os.Getenv("WHOLE_GROUP") != "", Interrupted: ctx}
	o.Grace, _ = time.ParseDuration(os.Getenv("GRACE")) // 0 without the variable
	if delay, err := time.ParseDuration(os.Getenv("REPORT_DELAY")); err == nil {
		o.OnRemaining = func() {
			fmt.Println(os.Getpid())
			time.Sleep(delay)
			os.Stderr.WriteString("remaining\n")
		}
	}
	if file := os.Getenv("EXPIRED_IF"); file != "" {
		o.Deadline = func() time.Time {
			if _, err := os.Stat(file); err == nil {
				return time.Now().Add(-time.Second)
			}
			return time.Now().Add(time.Hour)
		}
	}
	if script := os.Getenv("RUN_BEFORE"); script != "" {
		runProgram(childprocess.Options{}, "sh", "-c", script)
	}
	if os.Getenv("SIGNAL_BEFORE") != "" {
		o.Interrupted = interruptSlowly(ctx)
	}
	code := runProgram(o, os.Args[1], os.Args[2:]...)
	if os.Getenv("READ_AFTER") != "" {
		context.AfterFunc(ctx, func() { os.Stdout.WriteString("interrupted\n") })
		os.Stdout.WriteString("idle\n")
		_, _ = io.Copy(io.Discard, os.Stdin)
	}
	os.Exit(code)
}

// interruptSlowly sends SIGTERM to this process, and returns a child of ctx that the cancellation
// has not reached yet.
func interruptSlowly(ctx context.Context) context.Context {
	children := make([]context.Context, 200_000)
	for i := range children {
		child, cancel := context.WithCancel(ctx)
		children[i], _ = child, cancel // the signal cancels it
	}
	_ = syscall.Kill(os.Getpid(), syscall.SIGTERM)
	<-ctx.Done()
	return children[max(0, slices.IndexFunc(children, func(c context.Context) bool { return c.Err() == nil }))]
}

func runProgram(o childprocess.Options, name string, args ...string) (code int) {
	cmd := exec.Command(name, args...)
	cmd.Env = append(os.Environ(), "RUN_PROGRAM=")
	cmd.Stdin, cmd.Stdout, cmd.Stderr = os.Stdin, os.Stdout, os.Stderr
	status, err := childprocess.Run(context.Background(), cmd, o)
	if err != nil {
		os.Stderr.WriteString(err.Error() + "\n")
	}
	status.Raise()
	return status.Code
}

func TestExitCode(t *testing.T) {
	dir := t.TempDir()
	script, text := filepath.Join(dir, "script"), filepath.Join(dir, "text")
	if err := errors.Join(os.WriteFile(script, []byte("exit $1\n"), 0o700), os.WriteFile(text, nil, 0o600)); err != nil {
		t.Fatal(err)
	}
	for _, test := range []struct {
		args    []string
		want    int
		started bool
	}{
		{[]string{"sh", "-c", "exit 0"}, 0, true},
		{[]string{"sh", "-c", "exit 7"}, 7, true},
		{[]string{"sh", "-c", "kill -TERM $$"}, 143, true},
		{[]string{"sh", "-c", "kill -KILL $$"}, 137, true},
		{[]string{script, "9"}, 9, true}, // without a #! line
		{[]string{text}, 126, false},
		{[]string{dir}, 126, false},
		{[]string{filepath.Join(dir, "missing")}, 127, false},
		{[]string{"concord-missing-program"}, 127, false},
	} {
		status, err := childprocess.Run(t.Context(), exec.Command(test.args[0], test.args[1:]...), childprocess.Options{})
		if status.Code != test.want || (err == nil) != test.started {
			t.Errorf("Run(%q) = code %d, error %v; want code %d, started %v", test.args, status.Code, err, test.want, test.started)
		}
	}
}

func TestInputAndOutput(t *testing.T) {
	var out bytes.Buffer
	cmd := exec.Command("sh", "-c", "cat; echo $NAME")
	cmd.Stdin, cmd.Stdout, cmd.Env = strings.NewReader("input "), &out, []string{"NAME=value", "PATH=" + os.Getenv("PATH")}
	if status, err := childprocess.Run(t.Context(), cmd, childprocess.Options{}); err != nil || status.Code != 0 {
		t.Fatalf("Run = %+v, %v; want code 0", status, err)
	}
	if got := out.String(); got != "input value\n" {
		t.Errorf("output = %q; want %q", got, "input value\n")
	}
}

// stubborn ignores SIGTERM and has a child and a background process that also ignore SIGTERM.
const stubborn = `trap "" TERM; (while :; do sleep 100; done) & echo ready; sh -c "while :; do sleep 100; done"`

// TestContextEndsGroup checks that no process of the group remains after the context has ended.
func TestContextEndsGroup(t *testing.T) {
	for _, name := range []string{"grace", "deadline"} {
		t.Run(name, func(t *testing.T) {
			ctx, cancel := context.WithCancel(t.Context())
			o := childprocess.Options{Grace: 50 * time.Millisecond}
			if name == "deadline" {
				o = childprocess.Options{Grace: time.Hour, Deadline: func() time.Time {
					if ctx.Err() == nil { // the guard must not kill the program before it is ready
						return time.Now().Add(time.Hour)
					}
					return time.Now().Add(-time.Second)
				}}
			}
			cmd, out := command(t, "sh", "-c", stubborn)
			var report bytes.Buffer
			cmd.Stderr = &report
			done := make(chan int)
			go func() {
				status, _ := childprocess.Run(ctx, cmd, o)
				done <- status.Code
			}()
			readLine(t, out, "ready")
			cancel()
			if code := <-done; code != 137 {
				t.Errorf("exit code = %d; want 137", code)
			}
			reason := map[string]string{"grace": "they had not ended 50ms after SIGTERM", "deadline": "the lock was about to expire"}[name]
			if want := "concord: killed the processes of sh, because " + reason + "\n"; !strings.HasSuffix(report.String(), want) {
				t.Errorf("standard error = %q; want %q", &report, want)
			}
			cmd.Stdout.(*os.File).Close()
			if rest, err := io.ReadAll(out); err != nil || len(rest) > 0 { // ends when no process has the pipe open
				t.Errorf("remaining output = %q, %v; want none", rest, err)
			}
		})
	}
}

func TestContextSendsTerminate(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cmd, out := command(t, "sh", "-c", `trap "echo cleaned; exit 3" TERM; echo ready; while :; do sleep 0.01; done`)
	done := make(chan int)
	go func() {
		status, _ := childprocess.Run(ctx, cmd, childprocess.Options{Grace: time.Hour})
		done <- status.Code
	}()
	readLine(t, out, "ready")
	cancel()
	readLine(t, out, "cleaned")
	if code := <-done; code != 3 {
		t.Errorf("exit code = %d; want 3", code)
	}
}

// TestBackgroundProcess checks that WholeGroup waits for a background process, and that Run
// otherwise returns although the process has the output open.
func TestBackgroundProcess(t *testing.T) {
	const script = "cat <&3 & echo started"
	for _, whole := range []bool{false, true} {
		stdin, input, err := os.Pipe()
		if err != nil {
			t.Fatal(err)
		}
		var remaining bool
		cmd, out := command(t, "sh", "-c", script)
		cmd.ExtraFiles = []*os.File{stdin}
		status, err := childprocess.Run(t.Context(), cmd, childprocess.Options{WholeGroup: whole, OnRemaining: func() {
			remaining = true
			input.Close() // ends cat
		}})
		if err != nil || status.Code != 0 || remaining != whole {
			t.Errorf("WholeGroup %v: Run = %+v, %v, remaining processes %v; want code 0 and %v", whole, status, err, remaining, whole)
		}
		readLine(t, out, "started")
		input.Close()
		stdin.Close()
	}
}

// TestLogFilterOfFailedProgram checks that a helper can finish its work after a failure, unless the
// lock is lost, and that a process that remains is terminated.
func TestLogFilterOfFailedProgram(t *testing.T) {
	const filter = `(while kill -0 $$ 2>/dev/null; do sleep 0.01; done; sleep 0.3; echo reason) & `
	for name, test := range map[string]struct {
		script           string
		cancels, hasLock bool
		want             string
		wantStopped      bool
	}{
		"failure":           {script: filter, want: "reason\n"},
		"rejected values":   {script: filter, cancels: true, want: "reason\n"},
		"failure of leader": {script: filter, hasLock: true, want: "reason\n"},
		"remaining server":  {script: filter + "sleep 100 & ", want: "reason\n", wantStopped: true},
		"lost lock":         {script: filter, cancels: true, hasLock: true, wantStopped: true},
	} {
		t.Run(name, func(t *testing.T) {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			o := childprocess.Options{Supervised: true}
			if test.cancels {
				o.OnResult = func(childprocess.Status) { cancel() }
			}
			if test.hasLock {
				o.Deadline = func() time.Time { return time.Now().Add(time.Hour) }
			}
			var out bytes.Buffer
			cmd := exec.Command("sh", "-c", test.script+"exit 3")
			cmd.Stdout = &out
			status, err := childprocess.Run(ctx, cmd, o)
			if err != nil || status.Code != 3 || status.RemainingStopped != test.wantStopped {
				t.Errorf("Run = %+v, %v; want code 3 and RemainingStopped %v", status, err, test.wantStopped)
			}
			if got := out.String(); got != test.want {
				t.Errorf("output = %q; want %q", got, test.want)
			}
		})
	}
}

func TestForwardSignals(t *testing.T) {
	for _, s := range []syscall.Signal{syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGQUIT, syscall.SIGUSR1} {
		cmd, out := command(t, os.Args[0], "sh", "-c", `trap "exit 40" INT TERM HUP QUIT USR1; echo ready; while :; do sleep 0.01; done`)
		cmd.Env = append(os.Environ(), "RUN_PROGRAM=1")
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		readLine(t, out, "ready")
		if err := cmd.Process.Signal(s); err != nil {
			t.Fatal(err)
		}
		_ = cmd.Wait()
		if code := cmd.ProcessState.ExitCode(); code != 40 {
			t.Errorf("%v: exit code = %d; want 40", s, code)
		}
	}
}

func TestInterruptedBeforeStart(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	status, err := childprocess.Run(t.Context(), exec.Command("sh"), childprocess.Options{Interrupted: ctx})
	if status.Code != 130 || !errors.Is(err, context.Canceled) {
		t.Errorf("Run = %+v, %v; want code 130 and %v", status, err, context.Canceled)
	}
}

// command returns a command whose output the test reads.
func command(t *testing.T, name string, args ...string) (*exec.Cmd, *bufio.Reader) {
	t.Helper()
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { r.Close(); w.Close() })
	cmd := exec.Command(name, args...)
	cmd.Stdout, cmd.Stderr = w, os.Stderr
	return cmd, bufio.NewReader(r)
}

func readLine(t *testing.T, r *bufio.Reader, want string) {
	t.Helper()
	if line, err := r.ReadString('\n'); err != nil || strings.TrimSpace(line) != want {
		t.Fatalf("output = %q, %v; want %q", line, err, want)
	}
}
