package childprocess_test

import (
	"bufio"
	"context"
	"io"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/sys/childprocess"
	"github.com/concord-kv/concord/internal/sys/childprocess/processtest"
	"github.com/concord-kv/concord/test/harness/need"
)

// runner is a process that runs a shell script with package childprocess.
type runner struct {
	*exec.Cmd
	t   *testing.T
	in  io.WriteCloser
	out *bufio.Reader
}

// sleeper is a script that prints its process ID and then waits.
const sleeper = `SLEEPER=echo $$; exec sleep 1000`

func newRunner(t *testing.T, script string, env ...string) *runner {
	t.Helper()
	processtest.ResetSignals()
	cmd, out := command(t, os.Args[0], "sh", "-c", script)
	cmd.Env = append(append(os.Environ(), "RUN_PROGRAM=1", "RUN="+os.Args[0], sleeper), env...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true} // without the terminal of the test
	cmd.Stderr = nil
	in, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	return &runner{cmd, t, in, out}
}

func (r *runner) start() *runner {
	r.t.Helper()
	if err := r.Start(); err != nil {
		r.t.Fatal(err)
	}
	r.Stdout.(*os.File).Close()
	r.t.Cleanup(func() {
		_ = r.Process.Kill()
		_ = r.Wait()
	})
	return r
}

// readPID reads the ID of a process from the output.
func (r *runner) readPID() int {
	r.t.Helper()
	line, _ := r.out.ReadString('\n')
	pid, err := strconv.Atoi(strings.TrimSpace(line))
	if err != nil {
		r.t.Fatal(err)
	}
	processtest.KillAtEnd(r.t, pid)
	return pid
}

func (r *runner) signal(s syscall.Signal) {
	r.t.Helper()
	if err := r.Process.Signal(s); err != nil {
		r.t.Fatal(err)
	}
}

func (r *runner) awaitExit(want int) {
	r.t.Helper()
	processtest.AwaitEnd(r.t, r.Process.Pid)
	_ = r.Wait()
	if code := r.ProcessState.ExitCode(); code != want {
		r.t.Errorf("exit code = %d; want %d", code, want)
	}
}

// Run cannot forward a signal that arrived before it installed its handlers, so it must not start
// the program.
func TestSignalJustBeforeRun(t *testing.T) {
	need.Long(t)
	for range 5 {
		newRunner(t, "exit 7", "SIGNAL_BEFORE=1").start().awaitExit(130)
	}
}

// TestDaemon checks which ends of a program also end a daemon that it has started.
func TestDaemon(t *testing.T) {
	for _, test := range []struct {
		end      string
		code     int
		survives bool
	}{
		{"exit 0", 0, true},
		{"exit 1", 1, true},
		{"exit 255", 255, true},
		{"kill -KILL $$", 137, false},
		{"exit 130", 130, false},
		{`trap "exit 0" TERM; kill -TERM $PPID; while :; do sleep 0.01; done`, 0, false},
	} {
		t.Run(test.end, func(t *testing.T) {
			r := newRunner(t, `(setsid env -i sh -c "$SLEEPER" &); read x; `+test.end, "WHOLE_GROUP=1", "EXPIRED_IF="+t.TempDir()+"/never").start()
			daemon := r.readPID()
			r.in.Close()
			r.awaitExit(test.code)
			if ended := processtest.Ended(daemon); ended == test.survives {
				t.Errorf("daemon has ended = %v; want %v", ended, !test.survives)
			}
		})
	}
}

// TestEarlierDaemon checks that the end of a program does not affect the daemon of an earlier
// program.
func TestEarlierDaemon(t *testing.T) {
	r := newRunner(t, `setsid sh -c "$SLEEPER" & wait`, `RUN_BEFORE=setsid sh -c "$SLEEPER" & read x`).start()
	earlier := r.readPID()
	r.in.Close()
	later := r.readPID()
	r.signal(syscall.SIGTERM)
	r.awaitExit(143)
	if processtest.Ended(earlier) || !processtest.Ended(later) {
		t.Errorf("ended: earlier daemon %v, later daemon %v; want false, true", processtest.Ended(earlier), processtest.Ended(later))
	}
}

// TestForeignDaemon checks that the end of a program does not affect a daemon of a process that
// this process has inherited from a script with exec.
func TestForeignDaemon(t *testing.T) {
	r := newRunner(t, `sh -c "$SLEEPER" & wait`)
	r.Path, r.Args = "/bin/sh", append([]string{"sh", "-c", `exec 3<&0; (read x <&3; setsid sh -c "$SLEEPER" &) & exec "$@"`, "sh"}, r.Args...)
	r.start()
	worker := r.readPID()
	r.in.Close()
	daemon := r.readPID()
	processtest.Await(t, "the adoption of the daemon", func() bool {
		status, _ := os.ReadFile("/proc/" + strconv.Itoa(daemon) + "/status")
		return strings.Contains(string(status), "PPid:\t"+strconv.Itoa(r.Process.Pid)+"\n")
	})
	r.signal(syscall.SIGTERM)
	r.awaitExit(143)
	if processtest.Ended(daemon) || !processtest.Ended(worker) {
		t.Errorf("ended: foreign daemon %v, worker %v; want false, true", processtest.Ended(daemon), processtest.Ended(worker))
	}
}

// The first process of a container stops a daemon too, even one that has cleared its environment.
func TestDaemonOfFirstProcess(t *testing.T) {
	need.Root(t)
	container := []string{"unshare", "--pid", "--fork", "--kill-child", "--mount-proc"}
	need.That(t, exec.Command(container[0], append(container[1:], "true")...).Run() == nil, "a PID namespace")
	r := newRunner(t, `setsid -f env -i sh -c "$DAEMON"; read x; kill -TERM $PPID; exec sleep 1000`,
		`DAEMON=trap 'echo stopped; exit' TERM; echo ready; while :; do sleep 0.01; done`)
	r.Path, r.Args = "/usr/bin/env", slices.Concat([]string{"env"}, container, r.Args)
	r.start()
	readLine(t, r.out, "ready")
	r.in.Close()
	readLine(t, r.out, "stopped")
	r.awaitExit(143)
}

func TestForwardRealTimeSignal(t *testing.T) {
	r := newRunner(t, `trap "exit 7" 40; sleep 1000 & echo $!; wait`).start()
	r.readPID()
	r.signal(40)
	r.awaitExit(7)
}

// TestDaemonOfInnerRun checks that the guard of an outer Run finds a daemon that an inner Run has
// left behind.
func TestDaemonOfInnerRun(t *testing.T) {
	dir := t.TempDir()
	r := newRunner(t, `RUN_PROGRAM=1 EXPIRED_IF=$INNER "$RUN" sh -c 'setsid sh -c "$SLEEPER" & read x'; echo ended; exec sleep 1000`,
		"EXPIRED_IF="+dir+"/outer", "INNER="+dir+"/inner").start()
	daemon := r.readPID()
	r.in.Close()
	readLine(t, r.out, "ended")
	r.signal(syscall.SIGKILL)
	processtest.AwaitEnd(t, daemon)
}

// TestOrphansAreReaped checks that an orphan is adopted and leaves no zombie, as PID 1 must ensure.
func TestOrphansAreReaped(t *testing.T) {
	for name, rest := range map[string]string{"during the program": "echo idle; read x", "after the program": "true"} {
		t.Run(name, func(t *testing.T) {
			r := newRunner(t, `(sleep 1000 & echo $!); `+rest, "READ_AFTER=1").start()
			orphan := r.readPID()
			readLine(t, r.out, "idle")
			status, err := os.ReadFile("/proc/" + strconv.Itoa(orphan) + "/status")
			if want := "PPid:\t" + strconv.Itoa(r.Process.Pid) + "\n"; err != nil || !strings.Contains(string(status), want) {
				t.Fatalf("status of the orphan = %q, %v; want %q", status, err, want)
			}
			if err := syscall.Kill(orphan, syscall.SIGKILL); err != nil {
				t.Fatal(err)
			}
			processtest.Await(t, "the removal of the zombie", func() bool { return processtest.State(orphan) == 0 })
		})
	}
}

// TestNestedRun checks that the program of an inner Run does not outlive the outer Run.
func TestNestedRun(t *testing.T) {
	for _, s := range []syscall.Signal{syscall.SIGTERM, syscall.SIGKILL} {
		dir := t.TempDir()
		r := newRunner(t, `RUN_PROGRAM=1 EXPIRED_IF=$INNER "$RUN" sh -c 'setsid sh -c "$SLEEPER" & wait'; true`,
			"WHOLE_GROUP=1", "EXPIRED_IF="+dir+"/outer", "INNER="+dir+"/inner").start()
		worker := r.readPID()
		r.signal(s)
		processtest.AwaitEnd(t, worker)
	}
}

// TestKilledRunEndsUnmarkedWorker checks that kill -9 of the outermost Run ends an orphan in the
// innermost process group, although it has replaced its environment, as the workers of nginx do.
func TestKilledRunEndsUnmarkedWorker(t *testing.T) {
	const inner, server = `env RUN_PROGRAM=1 EXPIRED_IF= "$RUN" `, `sh -c '(env -i sh -c "$SLEEPER" &); read x'`
	for name, script := range map[string]string{
		"alone":          "exec " + server,
		"nested":         "exec " + inner + inner + server,
		"below a script": inner + inner + server + "; true",
	} {
		for outer, expired := range map[string]string{"lock": t.TempDir() + "/never", "run": ""} {
			t.Run(outer+" "+name, func(t *testing.T) {
				r := newRunner(t, script, "EXPIRED_IF="+expired,
					`SLEEPER=trap 'echo $$; exec sleep 1000' WINCH; echo $$; while :; do sleep 0.01; done`).start()
				worker := r.readPID()
				r.signal(syscall.SIGWINCH) // each Run informs its guard before it forwards a signal
				r.readPID()
				r.signal(syscall.SIGKILL)
				processtest.AwaitEnd(t, worker)
			})
		}
	}
}

// TestDeadlineWithoutRun checks that all descendants end at the deadline while Run is suspended.
func TestDeadlineWithoutRun(t *testing.T) {
	expired := t.TempDir() + "/expired"
	r := newRunner(t, `timeout 1000 sh -c "$SLEEPER" & wait`, "EXPIRED_IF="+expired)
	r.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // a job, which SIGTSTP can suspend
	r.start()
	worker := r.readPID()
	if err := os.WriteFile(expired, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	r.signal(syscall.SIGTSTP)
	processtest.AwaitEnd(t, worker)
}

// TestSlowShutdown checks that SIGTERM reaches the process group once, and that Run waits for the
// group.
func TestSlowShutdown(t *testing.T) {
	r := newRunner(t, `sh -c "$SERVER"; true`, "WHOLE_GROUP=1",
		`SERVER=trap "stop=1; trap - TERM" TERM; echo $PPID; until [ "$stop" ]; do sleep 0.01; done; read x; echo done`).start()
	program := r.readPID()
	r.signal(syscall.SIGTERM)
	processtest.Await(t, "the end of the program", func() bool { return processtest.State(program) == 0 })
	r.in.Close()
	readLine(t, r.out, "done")
	r.awaitExit(143)
}

// TestRequestedStopHasNoTimeLimit checks that the server of a script may take longer than Grace,
// until a further signal.
func TestRequestedStopHasNoTimeLimit(t *testing.T) {
	for name, stop := range map[string]func(r *runner, program int){
		"signal": func(r *runner, _ int) { r.signal(syscall.SIGTERM) },
		"signal to the program first": func(r *runner, program int) {
			_ = syscall.Kill(program, syscall.SIGTERM)
			processtest.AwaitEnd(r.t, program)
			r.signal(syscall.SIGTERM)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newRunner(t, `echo $$; sh -c 'trap "" TERM; eval "$SLEEPER"'; true`, "GRACE=1ms")
			r.Stderr = r.Stdout
			r.start()
			program, server := r.readPID(), r.readPID()
			stop(r, program)
			readLine(t, r.out, "concord: sh has ended, but processes that it started are still running; waiting until they end. "+
				"A further signal kills them")
			if processtest.Ended(server) {
				t.Fatal("the server has ended during its shutdown")
			}
			r.signal(syscall.SIGTERM)
			readLine(t, r.out, "concord: killed the processes of sh, because they had not ended 1ms after SIGTERM")
			r.awaitExit(143)
		})
	}
}

// TestClosedOutput checks that a message to a closed pipe does not end this process, neither before
// nor after the end of the group.
func TestClosedOutput(t *testing.T) {
	need.Long(t)
	for _, delay := range []string{"0", "300ms"} {
		t.Run(delay, func(t *testing.T) { testClosedOutput(t, delay) })
	}
}

func testClosedOutput(t *testing.T, delay string) {
	r := newRunner(t, `sh -c "$SLEEPER" & exit 7`, "WHOLE_GROUP=1", "REPORT_DELAY="+delay)
	closed, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	closed.Close()
	defer w.Close()
	r.Stderr = w
	r.start()
	worker := r.readPID()
	processtest.Await(t, "the adoption of the worker", func() bool {
		status, _ := os.ReadFile("/proc/" + strconv.Itoa(worker) + "/status")
		return strings.Contains(string(status), "PPid:\t"+strconv.Itoa(r.Process.Pid)+"\n")
	})
	r.readPID() // the report has begun
	if err := syscall.Kill(worker, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	r.awaitExit(7)
}

// A closed terminal and timeout(1) can send their signal twice. The second signal must not
// interrupt the cleanup.
func TestRepeatedSignal(t *testing.T) {
	for _, s := range []syscall.Signal{syscall.SIGHUP, syscall.SIGTERM} {
		r := newRunner(t, "true", "READ_AFTER=1").start()
		readLine(t, r.out, "idle")
		r.signal(s)
		readLine(t, r.out, "interrupted")
		r.signal(s)
		r.in.Close()
		r.awaitExit(0)
	}
}

// TestSuspensionWithoutShell checks that SIGTSTP has no lasting effect if no shell could resume the
// job.
func TestSuspensionWithoutShell(t *testing.T) {
	r := newRunner(t, `trap "exit 7" CONT; sleep 1000 & echo $!; wait`).start()
	r.readPID()
	r.signal(syscall.SIGTSTP)
	r.awaitExit(7)
}

// TestContextEndsOrphan checks that a descendant in another group receives SIGTERM after the end of
// its parent, although this process does not adopt it.
func TestContextEndsOrphan(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	r := newRunner(t, "")
	cmd := exec.Command("sh", "-c", `setsid sh -c "$SLEEPER" & wait`)
	cmd.Env, cmd.Stdout = r.Env, r.Stdout
	done := make(chan error, 1)
	go func() {
		_, err := childprocess.Run(ctx, cmd, childprocess.Options{Grace: time.Hour})
		done <- err
	}()
	orphan := r.readPID()
	cancel()
	processtest.AwaitEnd(t, orphan)
	if err := <-done; err != nil {
		t.Fatal(err)
	}
}
