package main

import (
	"cmp"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/coord"
	"github.com/concord-kv/concord/internal/sys/childprocess/processtest"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/cluster"
)

// programCommand is a command that runs a program. In args, NAME is a name that only one test uses.
type programCommand struct {
	source  string // the file below internal/cli that starts the program
	args    string
	locks   bool // the command holds a lock for the program
	reloads bool // the command continues if the program survives SIGHUP
	// endCode, if not nil, is the exit code after a signal has ended the program. Otherwise, the
	// command returns the exit code of the program.
	endCode *int
	// cutShort is true if the command dies from SIGINT, despite endCode.
	cutShort bool
}

var programCommands = map[string]programCommand{
	"lock":        {source: "coordination/holder.go", args: "lock NAME --ttl 1h -- sh job", locks: true, reloads: true},
	"elect":       {source: "coordination/holder.go", args: "elect NAME --ttl 1h -- sh job", locks: true, reloads: true},
	"queue work":  {source: "coordination/holder.go", args: "queue work NAME --ttl 1h -- sh job", locks: true},
	"run":         {source: "config/runloop.go", args: "run --prefix NAME/ --random-delay 0 -- sh job", reloads: true},
	"service run": {source: "coordination/service_run.go", args: "service run NAME --address 127.0.0.1 --port PORT --drain 0 -- sh job", reloads: true},
	"watch":       {source: "keys/watchexec.go", args: "watch NAME/key --rev 1 --exec $VISUAL", endCode: new(0)},
	"template":    {source: "config/templatefile.go", args: "template job rendered --reload $VISUAL", endCode: new(0)},
	"edit":        {source: "config/edit.go", args: "edit NAME/key", endCode: new(1), cutShort: true},
}

// inputCommands maps the commands that read input to the file that reads it. Their standard input
// is the named pipe in.env.
var inputCommands = map[string]string{
	"put key -":                           "keys/put.go",
	"queue add q":                         "coordination/queue.go",
	"txn":                                 "keys/txn.go",
	"txn in.env":                          "keys/txn.go",
	"schema set a/ -f -":                  "config/schema.go",
	"schema set a/ -f in.env":             "config/schema.go",
	"load -":                              "config/load.go",
	"apply --prefix a/ -f - --format env": "config/inputs.go",
	"load in.env":                         "config/load.go",
	"apply --prefix a/ -f in.env":         "config/inputs.go",
	"template in.env rendered":            "config/inputs.go",
	"user add ann":                        "cmdutil/credentials.go",
	"user passwd ann":                     "cmdutil/credentials.go",
	"get key --token-file in.env":         "cmdutil/credentials.go",
	"login":                               "cmdutil/credentials.go",
	"join --dir d -":                      "cmdutil/credentials.go",
	"token revoke -":                      "auth/token.go",
	"can - read key":                      "auth/token.go",
	"backup restore - --data-dir d":       "backupinput/backupinput.go",
	"backup verify in.env --identity -":   "backupinput/backupinput.go",
	"backup verify in.env":                "backup/backup.go",
	"backup restore in.env --data-dir d":  "backup/backup.go",
}

// terminalCommands are the commands that read only from a terminal. prompt is their last output
// before that.
var terminalCommands = []struct{ source, args, prompt string }{
	{"cmdutil/credentials.go", "user add ann", "Password of ann: "},
	{"cmdutil/credentials.go", "get key --user ann", "Password of ann: "},
	{"cmdutil/credentials.go", "login", "Login code: "},
	{"cmdutil/confirm.go", "del --all", "[y/N] "},
	{"cluster/top.go", "top", "\x1b[?1049h"},
}

var endSignals = []syscall.Signal{syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGQUIT}

// TestSignalTablesAreComplete fails if a file of the command line starts a program or uses the
// standard input, but none of the tables above names it.
func TestSignalTablesAreComplete(t *testing.T) {
	t.Parallel()
	// These files only pass the input on.
	tested := []string{"root.go", "main.go", "cmdutil/completion.go", "cmdutil/streams.go"}
	tested = append(tested, "backupsource/source.go")         // it reads the input of backupinput
	tested = append(tested, "config/shell.go")                // the row "template" and the script lastgood.txtar
	tested = append(tested, "profiles/refresh.go")            // it only tests whether the input is a terminal
	tested = append(tested, "serve/dev.go", "pod/run.go")     // the tests of the libraries, and test/kubernetes
	tested = append(tested, "pod/etcd.go", "profiles/sso.go") // test/kubernetes and test/browser; they pass on no input and no signal
	tested = append(tested, "startnote/output.go")            // .ci/packages; journalctl gets no input, and ends with the context
	for _, c := range programCommands {
		tested = append(tested, c.source)
	}
	for _, source := range inputCommands {
		tested = append(tested, source)
	}
	for _, c := range terminalCommands {
		tested = append(tested, c.source)
	}
	uses := regexp.MustCompile(`childprocess\.Run\(|exec\.Command|\.In\b[^(]|os\.Stdin[^.]|InOrStdin`)
	for _, dir := range []string{"internal/cli", "internal/daemon"} {
		checkSourcesAreTested(t, dir, uses, tested)
	}
}

// checkSourcesAreTested reports the files below dir that match uses, and are not in tested.
func checkSourcesAreTested(t *testing.T, dir string, uses *regexp.Regexp, tested []string) {
	sources := os.DirFS("../../" + dir)
	err := fs.WalkDir(sources, ".", func(path string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
			return err
		}
		text, err := fs.ReadFile(sources, path)
		if use := uses.Find(text); use != nil && !slices.Contains(tested, path) {
			t.Errorf("%s/%s contains %q; add its command to a table in this file", dir, path, use)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}

// jobScript starts three workers: in its own process group, in another group, and as a daemon. It
// handles the signals in TRAPS. SLOW is the first command of the first worker.
const jobScript = `ulimit -c 0
worker='echo "worker $$."; exec sleep 1000'
sh -c "$SLOW $worker" &
timeout 1000 sh -c "$worker" &
(setsid sh -c "$worker" &)
for s in $TRAPS; do trap "echo received $s" $s; done
echo "program $$."
[ "$TRAPS" ] || exec sleep 1000
until wait; do :; done
`

// signalServer is a member for the tests of signals.
type signalServer struct {
	node *concord.Node
	addr string
}

func startSignalServer(t *testing.T, options ...concord.Option) *signalServer {
	processtest.ResetSignals()
	node, err := concord.Open(t.Context(), t.TempDir(), options...)
	if err != nil {
		t.Fatal(err)
	}
	addr, stop := startServer(t, node)
	t.Cleanup(func() {
		stop()
		node.Close()
	})
	return &signalServer{node, addr}
}

// invocation is one process of concord.
type invocation struct {
	t        *testing.T
	server   *signalServer
	name     string
	cmd      *exec.Cmd
	output   cluster.Process // only records the output
	keyboard *os.File        // nil without a terminal
	program  int
	workers  []int
}

// command prepares a command as a job of its own, in a new directory.
func (s *signalServer) command(t *testing.T, args string, env ...string) *invocation {
	t.Helper()
	dir := t.TempDir()
	c := &invocation{t: t, server: s, name: "n" + strconv.FormatInt(signalTests.Add(1), 10)}
	_, port, _ := net.SplitHostPort(s.addr)
	const shellJob = "exec sh job"
	var words []string
	for word := range strings.FieldsSeq(args) {
		words = append(words, strings.NewReplacer("NAME", c.name, "PORT", port, "$VISUAL", shellJob).Replace(word))
	}
	c.cmd = exec.Command("concord", words...)
	c.cmd.Dir, c.cmd.SysProcAttr = dir, &syscall.SysProcAttr{Setpgid: true}
	c.cmd.Env = append(env, "PATH="+os.Getenv("PATH"), raceOptions+"="+os.Getenv(raceOptions), "TMPDIR="+dir, "TERM=xterm",
		"CONCORD_ENDPOINTS="+s.addr, "VISUAL="+shellJob)
	if !strings.HasPrefix(args, "backup") && !strings.HasPrefix(args, "join") {
		c.cmd.Args = slices.Insert(c.cmd.Args, 1, "--timeout=1m") // for a busy machine
	}
	return c
}

var signalTests atomic.Int64

// useTerminal makes the command the first process of a terminal, as with ssh -t.
func (c *invocation) useTerminal() (tty *os.File) {
	c.keyboard, tty = processtest.OpenTerminal(c.t)
	c.cmd.Stdin, c.cmd.Stdout, c.cmd.Stderr = tty, tty, tty
	c.cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true}
	go io.Copy(&c.output, c.keyboard)
	return tty
}

func (c *invocation) check(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

func (c *invocation) start() {
	c.t.Helper()
	if c.cmd.Stderr == nil {
		r, w, err := os.Pipe()
		c.check(err)
		defer w.Close()
		c.t.Cleanup(func() { r.Close() })
		go io.Copy(&c.output, r)
		c.cmd.Stdout, c.cmd.Stderr = cmp.Or(c.cmd.Stdout, io.Writer(w)), w
	}
	c.check(c.cmd.Start())
	c.t.Cleanup(func() {
		_ = c.cmd.Process.Kill()
		_ = c.cmd.Wait()
		if c.t.Failed() {
			c.t.Logf("output of %q:\n%s", c.cmd.Args, c.output.Output())
		}
	})
}

// startJob starts a command that runs jobScript, and waits for all processes of the job.
func (c *invocation) startJob() {
	c.t.Helper()
	c.check(os.WriteFile(filepath.Join(c.cmd.Dir, "job"), []byte(jobScript), 0o600))
	c.put("1")
	if slices.Contains(c.cmd.Args, "queue") {
		_, err := kv.Put(c.t.Context(), c.server.node, c.name+"/jobs/0000000000000001-A-0", "")
		c.check(err)
	}
	c.start()
	c.awaitJob(1)
}

func (c *invocation) put(value string) {
	c.t.Helper()
	_, err := kv.Put(c.t.Context(), c.server.node, c.name+"/key", value)
	c.check(err)
}

var jobProcess = regexp.MustCompile(`(program|worker) (\d+)\.`)

// awaitJob waits for the given start of the job, and records its processes.
func (c *invocation) awaitJob(start int) {
	c.t.Helper()
	const processes = 4
	var matches [][]string
	processtest.Await(c.t, "the start of the job", func() bool {
		matches = jobProcess.FindAllStringSubmatch(c.output.Output(), -1)
		return len(matches) >= start*processes
	})
	c.workers = nil
	for _, match := range matches[(start-1)*processes : start*processes] {
		pid, _ := strconv.Atoi(match[2])
		processtest.KillAtEnd(c.t, pid)
		if match[1] == "program" {
			c.program = pid
		} else {
			c.workers = append(c.workers, pid)
		}
	}
}

func (c *invocation) signal(s syscall.Signal) {
	c.t.Helper()
	c.check(c.cmd.Process.Signal(s))
}

func (c *invocation) awaitOutput(text string) {
	c.t.Helper()
	processtest.Await(c.t, fmt.Sprintf("the output %q", text), func() bool { return strings.Contains(c.output.Output(), text) })
}

// awaitExit waits for the end of the command, and returns its exit code as a shell reports it.
func (c *invocation) awaitExit() int {
	c.t.Helper()
	processtest.AwaitEnd(c.t, c.cmd.Process.Pid)
	_ = c.cmd.Wait()
	if status := c.cmd.ProcessState.Sys().(syscall.WaitStatus); status.Signaled() {
		return 128 + int(status.Signal())
	}
	return c.cmd.ProcessState.ExitCode()
}

// wantEnd checks the exit code of the command, and that its job has ended before it.
func (c *invocation) wantEnd(code int) {
	c.t.Helper()
	if got := c.awaitExit(); got != code {
		c.t.Errorf("exit code = %d; want %d", got, code)
	}
	c.wantEnded(true, append(c.workers, c.program)...)
}

func (c *invocation) wantEnded(want bool, pids ...int) {
	c.t.Helper()
	for _, pid := range pids {
		if pid != 0 && processtest.Ended(pid) != want {
			c.t.Errorf("process %d has ended = %v; want %v", pid, !want, want)
		}
	}
}

// breakLock releases the lock of the command by force.
func (c *invocation) breakLock() {
	c.t.Helper()
	breaker := c.server.command(c.t, "lock break "+c.name+" --yes")
	breaker.start()
	breaker.wantEnd(0)
}

func (p programCommand) codeAfter(s syscall.Signal) int {
	if s == syscall.SIGINT && p.cutShort {
		return 130
	}
	return *cmp.Or(p.endCode, new(128+int(s)))
}

// programEvents returns a test for each signal and each event of a terminal.
func programEvents() map[string]func(*invocation, programCommand) {
	events := map[string]func(*invocation, programCommand){
		"closed terminal": func(c *invocation, p programCommand) {
			c.useTerminal()
			c.startJob()
			c.check(c.keyboard.Close())
			c.wantEnd(p.codeAfter(syscall.SIGHUP))
		},
		"SIGKILL": func(c *invocation, p programCommand) {
			c.startJob()
			c.signal(syscall.SIGKILL)
			processtest.AwaitEnd(c.t, c.program)
			for _, pid := range c.workers {
				if p.locks {
					processtest.AwaitEnd(c.t, pid)
				}
			}
		},
		"suspension":      testSuspension,
		"handled signals": testHandledSignals,
		"slow shutdown":   testSlowShutdown,
	}
	for _, s := range endSignals {
		events[unix.SignalName(s)] = func(c *invocation, p programCommand) {
			c.startJob()
			c.signal(s)
			c.wantEnd(p.codeAfter(s))
		}
	}
	for key, s := range map[string]syscall.Signal{"\x03": syscall.SIGINT, "\x1c": syscall.SIGQUIT} {
		events["key for "+unix.SignalName(s)] = func(c *invocation, p programCommand) {
			c.useTerminal()
			c.startJob()
			_, err := c.keyboard.WriteString(key)
			c.check(err)
			if p.source == "config/edit.go" && s == syscall.SIGQUIT { // it reports the failure of the editor
				c.wantEnd(1)
			} else {
				c.wantEnd(128 + int(s))
			}
		}
	}
	return events
}

// testSuspension checks that the command and its program are suspended and continued together.
func testSuspension(c *invocation, p programCommand) {
	c.startJob()
	for _, s := range []syscall.Signal{syscall.SIGTSTP, syscall.SIGTTIN, syscall.SIGTTOU} {
		c.signal(s)
		processtest.AwaitSuspended(c.t, c.cmd.Process.Pid, true)
		processtest.AwaitSuspended(c.t, c.program, true)
		c.signal(syscall.SIGCONT)
		processtest.AwaitSuspended(c.t, c.program, false)
	}
	c.signal(syscall.SIGTERM)
	c.wantEnd(p.codeAfter(syscall.SIGTERM))
}

// testHandledSignals checks that signals which a program handles end neither the command nor the
// workers.
func testHandledSignals(c *invocation, p programCommand) {
	signals := []syscall.Signal{
		syscall.SIGPIPE, syscall.SIGUSR1, syscall.SIGUSR2, syscall.SIGALRM, syscall.SIGWINCH, syscall.SIGABRT, syscall.SIGPWR,
	}
	if p.reloads {
		signals = append(signals, syscall.SIGHUP)
	}
	c.cmd.Env = append(c.cmd.Env, "TRAPS=USR1 USR2 ALRM WINCH ABRT PWR HUP")
	c.startJob()
	for _, s := range signals {
		c.signal(s)
		if s != syscall.SIGPIPE { // it concerns only the command's own output
			c.awaitOutput("received " + strings.TrimPrefix(unix.SignalName(s), "SIG"))
		}
	}
	c.wantEnded(false, c.workers...)
	first := append(c.workers, c.program)
	switch c.cmd.Args[2] { // the command still does its work
	case "lock":
		c.breakLock()
		c.wantEnd(4)
		return
	case "elect":
		c.breakLock()
		c.awaitJob(2)
		c.wantEnded(true, first...)
	case "run":
		c.put("2")
		c.awaitJob(2)
		c.wantEnded(true, first...)
	}
	c.signal(syscall.SIGTERM)
	c.wantEnd(p.codeAfter(syscall.SIGTERM))
}

// TestProgramSignals tests each command that runs a program against each event.
func TestProgramSignals(t *testing.T) {
	t.Parallel()
	server := startSignalServer(t)
	for name, p := range programCommands {
		for event, test := range programEvents() {
			t.Run(name+"/"+event, func(t *testing.T) {
				t.Parallel()
				test(server.command(t, p.args), p)
			})
		}
	}
}

// TestKeyboardEndsWorker checks the case in which only the program of a job receives the signal,
// because it has read from the terminal.
func TestKeyboardEndsWorker(t *testing.T) {
	t.Parallel()
	server := startSignalServer(t)
	for _, test := range []struct {
		name, key, trap string
		code            int
	}{{"interrupt", "\x03", "", 130}, {"quit", "\x1c", "", 131}, {"handled", "\x03", "trap 'exit 130' INT", 130}} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			c := server.command(t, "queue work NAME --max-attempts 1 --until-empty -- sh job")
			script := "ulimit -c 0\n" + test.trap + "\nexec </dev/tty; read line; echo \"program $$. read $line\"; read line\n"
			c.check(os.WriteFile(filepath.Join(c.cmd.Dir, "job"), []byte(script), 0o600))
			queue := coord.NewQueue(server.node, c.name)
			_, err := queue.Add(t.Context(), nil)
			c.check(err)
			c.useTerminal()
			c.start()
			_, err = c.keyboard.WriteString("yes\n")
			c.check(err)
			c.awaitOutput("read yes")
			pid, _ := strconv.Atoi(jobProcess.FindStringSubmatch(c.output.Output())[2])
			// dash delays the trap for a signal that arrives immediately before its read.
			processtest.Await(t, "the second read", func() bool { return processtest.State(pid) == 'S' })
			_, err = c.keyboard.WriteString(test.key)
			c.check(err)
			c.wantEnd(test.code)
			var jobs []string
			for job, err := range queue.Jobs(t.Context()) {
				c.check(err)
				jobs = append(jobs, fmt.Sprint(job.State, " ", job.Attempts))
			}
			if want := []string{"waiting 0"}; !slices.Equal(jobs, want) {
				t.Errorf("states and attempts of the jobs = %q; want %q", jobs, want)
			}
		})
	}
}

// TestLostPlaceOfWaiter checks that a client which never held the lock waits again, and does not
// report its loss.
func TestLostPlaceOfWaiter(t *testing.T) {
	t.Parallel()
	c := startSignalServer(t).command(t, "lock NAME -- true")
	held, err := coord.Acquire(t.Context(), c.server.node, c.name)
	c.check(err)
	defer held.Release(t.Context())
	c.start()
	var keys kv.RangeResult
	processtest.Await(t, "the waiter", func() bool {
		keys, err = c.server.node.Range(t.Context(), kv.Range{Key: []byte(c.name + "/"), End: kv.Prefix([]byte(c.name + "/"))})
		return err == nil && len(keys.KVs) == 2
	})
	for _, k := range keys.KVs {
		if string(k.Key) != held.Key() {
			_, err = kv.Delete(t.Context(), c.server.node, k.Key)
			c.check(err)
		}
	}
	c.check(held.Release(t.Context()))
	c.wantEnd(0)
	c.awaitOutput("waiting again")
	if output := c.output.Output(); strings.Contains(output, coord.ErrLost.Message) {
		t.Errorf("output = %q; want no report of a lost lock", output)
	}
}

// TestReloadSignal checks that only the program receives the signal of 'concord run --signal', and
// that the signal does not count as a request to stop.
func TestReloadSignal(t *testing.T) {
	t.Parallel()
	server := startSignalServer(t)
	for _, name := range []string{"HUP", "TERM"} {
		c := server.command(t, "run --prefix NAME/ --random-delay 0 --files conf --signal "+name+" -- sh job", "TRAPS="+name)
		c.startJob()
		c.put("2")
		c.awaitOutput("received " + name)
		c.wantEnded(false, c.workers...)
		c.signal(syscall.SIGINT)
		c.wantEnd(130)
	}
}
