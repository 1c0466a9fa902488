package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/coord"
	"github.com/concord-kv/concord/internal/sys/childprocess/processtest"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/service"
	"github.com/concord-kv/concord/test/harness/need"
)

// wrapperArgs contains the commands that users nest. With their long TTLs, only a command itself
// can remove its keys.
var wrapperArgs = map[string]string{
	"run":      "run --prefix NAME.settings/ --random-delay 0 --grace 1h",
	"lock":     "lock NAME --ttl 1h",
	"once-per": "lock NAME --ttl 1h --once-per 24h",
	"elect":    "elect NAME --ttl 1h",
	"service":  "service run NAME --ttl 1h --address 127.0.0.1 --port PORT --drain 0",
	"queue":    "queue work NAME --ttl 1h --until-empty --max-attempts 1",
}

// nestedScript reads its input, and then waits for its exit code. FIRST is its first command.
const nestedScript = `eval "$FIRST"
echo "program $$. input $(cat)."
read code < result
exit $code
`

// nesting is a command that runs nestedScript through a second command. Their names in the cluster
// are the name of the invocation, and that name followed by "-inner".
type nesting struct {
	*invocation
	outer, inner string
	result       *os.File
}

// nest prepares two commands. Each is a key of wrapperArgs, optionally followed by flags.
func (s *signalServer) nest(t *testing.T, outer, inner string, env ...string) *nesting {
	outer, outerFlags, _ := strings.Cut(outer, " ")
	inner, innerFlags, _ := strings.Cut(inner, " ")
	args := fmt.Sprintf("%s %s -- concord --timeout=1m %s %s -- sh job",
		wrapperArgs[outer], outerFlags, strings.ReplaceAll(wrapperArgs[inner], "NAME", "NAME-inner"), innerFlags)
	n := &nesting{invocation: s.command(t, args, env...), outer: outer, inner: inner}
	n.check(os.WriteFile(filepath.Join(n.cmd.Dir, "job"), []byte(nestedScript), 0o600))
	path := filepath.Join(n.cmd.Dir, "result")
	n.check(syscall.Mkfifo(path, 0o600))
	var err error
	n.result, err = os.OpenFile(path, os.O_RDWR, 0)
	n.check(err)
	t.Cleanup(func() { n.result.Close() })
	for _, name := range n.names("run") {
		_, err = kv.Put(t.Context(), s.node, name+".settings/key", "old")
		n.check(err)
	}
	for _, name := range n.names("queue") {
		_, err = coord.NewQueue(s.node, name).Add(t.Context(), []byte("mail"))
		n.check(err)
	}
	return n
}

// names returns the names of the commands of one kind, the outer one first.
func (n *nesting) names(kind string) (names []string) {
	if n.outer == kind {
		names = append(names, n.name)
	}
	if n.inner == kind {
		names = append(names, n.name+"-inner")
	}
	return names
}

func (n *nesting) begin() {
	n.t.Helper()
	n.start()
	n.awaitStart(1)
	for _, name := range n.names("service") {
		n.awaitOutput("service " + name + ": registered")
	}
}

func (n *nesting) starts() [][]string { return jobProcess.FindAllStringSubmatch(n.output.Output(), -1) }

// awaitStart waits for a start of the program, which must follow the end of the previous one.
func (n *nesting) awaitStart(number int) {
	n.t.Helper()
	processtest.Await(n.t, fmt.Sprint("start ", number), func() bool { return len(n.starts()) >= number })
	n.wantEnded(true, n.program)
	n.program, _ = strconv.Atoi(n.starts()[number-1][2])
	processtest.KillAtEnd(n.t, n.program)
	if n.names("queue") != nil {
		n.awaitOutput(fmt.Sprintf("program %d. input mail.", n.program))
	}
}

// change changes the settings of the outermost 'concord run', if there is one.
func (n *nesting) change() {
	name := append(n.names("run"), n.name)[0]
	_, err := kv.Put(n.t.Context(), n.server.node, name+".settings/key", "new")
	n.check(err)
}

func (n *nesting) exitWith(code int) {
	_, err := fmt.Fprintln(n.result, code)
	n.check(err)
}

func (n *nesting) listed(name string) bool {
	found, err := service.Lookup(n.t.Context(), n.server.node, name)
	n.check(err)
	return len(found.Instances) > 0
}

func (n *nesting) jobStates() (states string) {
	for _, name := range n.names("queue") {
		for job, err := range coord.NewQueue(n.server.node, name).Jobs(n.t.Context()) {
			n.check(err)
			states += string(job.State)
		}
	}
	return states
}

// wantResult checks the end of the commands, which must leave no lock and no instance.
func (n *nesting) wantResult(code, starts int, jobs string) {
	n.t.Helper()
	n.wantEnd(code)
	if got := len(n.starts()); got != starts {
		n.t.Errorf("starts = %d; want %d", got, starts)
	}
	if got := n.jobStates(); got != jobs {
		n.t.Errorf("remaining jobs = %q; want %q", got, jobs)
	}
	for _, name := range []string{n.name, n.name + "-inner"} {
		keys, err := n.server.node.Range(n.t.Context(), kv.Range{Key: []byte(name + "/"), End: kv.Prefix([]byte(name + "/"))})
		n.check(err)
		for _, k := range keys.KVs {
			if k.Lease != 0 {
				n.t.Errorf("the lock %s remains", k.Key)
			}
		}
		if n.listed(name) {
			n.t.Errorf("the service %s remains listed", name)
		}
	}
}

// nestingEvents contains the events for each pair of commands, and their results.
var nestingEvents = map[string]func(*nesting){
	"change": func(n *nesting) {
		n.change()
		starts := 1
		switch {
		case n.outer == "queue", n.outer == "once-per":
			n.awaitOutput("continues with the old configuration: it cannot be restarted")
		case n.inner == "once-per":
			n.wantResult(4, 1, "")
			return
		default:
			starts = 2
			n.awaitStart(2)
		}
		n.exitWith(0)
		n.wantResult(0, starts, "")
	},
	"stop": func(n *nesting) {
		if n.names("run") == nil {
			n.change() // has no effect
		}
		n.signal(syscall.SIGTERM)
		n.wantResult(143, 1, strings.Repeat("waiting", len(n.names("queue"))))
	},
	"crash of the program": func(n *nesting) {
		n.check(syscall.Kill(n.program, syscall.SIGKILL))
		if n.names("queue") != nil { // the innermost queue records the failure
			n.wantResult(0, 1, "dead")
		} else {
			n.wantResult(137, 1, "")
		}
	},
	helperEvent: func(n *nesting) {
		helper := n.awaitProcess("helper")
		n.exitWith(7)
		if n.names("queue") != nil {
			n.wantResult(0, 1, "dead")
		} else {
			n.wantResult(7, 1, "")
		}
		n.wantEnded(true, helper)
	},
	"crash of the outer command": func(n *nesting) {
		n.signal(syscall.SIGKILL)
		processtest.AwaitEnd(n.t, n.program)
		if n.names("queue") != nil && n.jobStates() == "" {
			n.t.Error("the unfinished job was deleted")
		}
	},
}

// helperEvent is the event whose program begins with helperScript.
const helperEvent = "failure beside a helper"

// helperScript starts a background process that does not end by itself, such as tail -f.
const helperScript = `sleep 1000 & echo "helper $!.";`

// isDistinct is false for a case that would only repeat another one.
func isDistinct(outer, inner, event string) bool {
	switch {
	case event == helperEvent: // the other commands wait for the helper
		return inner == "run" || inner == "service" || inner == "elect"
	case event == "crash of the outer command":
		return outer == "run" // TestProgramSignals kills the other commands
	case outer == "run" || inner == "run":
		return true
	}
	return event != "change" && outer != "once-per" && inner != "once-per"
}

func TestWrappersCompose(t *testing.T) {
	t.Parallel()
	server := startSignalServer(t)
	for outer := range wrapperArgs {
		for inner := range wrapperArgs {
			for event, test := range nestingEvents {
				if !isDistinct(outer, inner, event) {
					continue
				}
				t.Run(outer+"/"+inner+"/"+event, func(t *testing.T) {
					quick := event == "change" || event == helperEvent && outer == "elect"
					if !quick {
						need.Long(t)
					}
					t.Parallel()
					n := server.nest(t, outer, inner)
					if event == helperEvent {
						n.cmd.Env = append(n.cmd.Env, "FIRST="+helperScript)
					}
					n.begin()
					test(n)
				})
			}
		}
	}
}

// restartCases need particular flags or programs. first is the first command of the program.
var restartCases = map[string]struct {
	outer, inner, first string
	test                func(*nesting)
}{
	"finish the job": {outer: "run", inner: "queue --finish-job", test: func(n *nesting) {
		n.change()
		n.awaitOutput("the worker ends after this job")
		n.exitWith(0)
		n.wantResult(0, 1, "")
	}},
	"stop during a restart": {outer: "run", inner: "queue --finish-job", test: func(n *nesting) {
		n.change()
		n.awaitOutput("the worker ends after this job")
		n.signal(syscall.SIGTERM)
		n.pause()
		n.exitWith(0)
		n.wantResult(0, 1, "")
	}},
	"drain": {outer: "run", inner: "service --drain 1h", test: func(n *nesting) {
		n.change()
		processtest.Await(n.t, "the deregistration", func() bool { return !n.listed(n.name + "-inner") })
		n.pause()
		n.wantEnded(false, n.program)
	}},
	"grace limits the drain": {outer: "run --grace 100ms", inner: "service --drain 1h", test: func(n *nesting) {
		n.change()
		n.awaitStart(2)
		n.awaitOutput("they had not ended 100ms after SIGTERM")
	}},
	"read once": {outer: "run --once", inner: "once-per", test: func(n *nesting) {
		n.change()
		n.pause()
		n.exitWith(0)
		n.wantResult(0, 1, "")
	}},
	"interrupted run exits with 0": {outer: "run", inner: "once-per", first: "trap 'exit 0' TERM;" + idleScript, test: func(n *nesting) {
		n.change()
		n.wantResult(4, 1, "")
	}},
	"interrupted job exits with 0": {outer: "run", inner: "queue", first: "trap 'exit 0' TERM;" + idleScript, test: func(n *nesting) {
		n.change()
		n.awaitStart(2)
		n.signal(syscall.SIGTERM)
		n.wantResult(0, 2, "waiting")
		n.awaitOutput("returns to the queue, because its program has received a stop signal; with --finish-job")
	}},
	"lost lock sends one SIGTERM": {outer: "lock", inner: "service --drain 100ms", first: "trap 'echo got TERM' TERM;" + idleScript,
		test: func(n *nesting) {
			n.breakLock()
			n.awaitOutput("got TERM")
			processtest.Await(n.t, "the deregistration", func() bool { return !n.listed(n.name + "-inner") })
			n.pause()
			if got := strings.Count(n.output.Output(), "got TERM"); got != 1 {
				n.t.Errorf("the program has received SIGTERM %d times; want 1", got)
			}
		}},
	"change after SIGQUIT": {outer: "run", inner: "lock", first: "ulimit -c 0; trap 'echo stopping; read x < result; exit 0' QUIT;" + idleScript,
		test: func(n *nesting) {
			n.signal(syscall.SIGQUIT)
			n.awaitOutput("stopping")
			n.change()
			n.awaitOutput("changes are ignored")
			n.exitWith(0)
			n.wantResult(0, 1, "")
		}},
	"fatal change beside a helper": {outer: "elect", inner: "run --report web", first: helperScript + "[ $KEY = old ] || exit 1",
		test: func(n *nesting) { n.wantFatalChange(1) }},
	"fatal change with exit code 0": {outer: "elect", inner: "run --report web", first: helperScript + "[ $KEY = old ] || exit 0",
		test: func(n *nesting) { n.wantFatalChange(0) }},
	"fatal change of a service beside a slow helper": {outer: "elect", inner: "run --report web" + innermostService,
		first: "[ $KEY = old ] || { trap '' TERM; " + workerScript + " exit 7; }",
		test: func(n *nesting) {
			n.change()
			n.awaitReport(func(r kv.ConfigReader) bool { return r.Rejected > r.Revision })
			n.check(os.Remove(n.result.Name()))
			n.wantResult(7, 1, "")
		}},
	"fatal change of a service with exit code 0": {outer: "elect", inner: "run --report web" + innermostService,
		first: helperScript + "[ $KEY = old ] || exit 0", test: func(n *nesting) { n.wantFatalChange(0) }},
	"report ends with the program of a service": {outer: "elect", inner: "run --report web" + innermostService, first: workerScript,
		test: func(n *nesting) {
			n.awaitReport(func(r kv.ConfigReader) bool { return r.ID != "" })
			n.exitWith(0)
			n.awaitReport(func(r kv.ConfigReader) bool { return r.ID == "" })
			outlastsProgram(n)
		}},
	"service is only a step of the program": {outer: "elect", inner: "run",
		first: "concord service run step-$$ --address 127.0.0.1 --port ${CONCORD_ENDPOINTS##*:} -- false", test: func(n *nesting) {
			n.change()
			n.awaitStart(2)
		}},
	"job with a stopped worker is not done": {outer: "queue", inner: "run", first: endsAfterChange(helperScript),
		test: func(n *nesting) {
			n.change()
			n.wantResult(0, 1, "dead")
			n.awaitOutput("its remaining processes were stopped")
		}},
	"job without a worker is done": {outer: "queue", inner: "run", first: endsAfterChange(""), test: func(n *nesting) {
		n.change()
		n.wantResult(0, 1, "")
	}},
	"report ends before a slow helper": {outer: "elect", inner: "run --report web", first: "(trap '' TERM; " + workerScript + ")",
		test: func(n *nesting) {
			n.awaitReport(func(r kv.ConfigReader) bool { return r.ID != "" })
			n.exitWith(7)
			n.awaitReport(func(r kv.ConfigReader) bool { return r.ID == "" || r.Ended })
			n.wantEnded(false, n.cmd.Process.Pid)
			n.check(os.Remove(n.result.Name()))
			n.wantResult(7, 1, "")
		}},
	"report ends with the program": {outer: "lock", inner: "run --report web", first: workerScript, test: func(n *nesting) {
		n.awaitReport(func(r kv.ConfigReader) bool { return r.ID != "" })
		n.exitWith(0)
		n.awaitReport(func(r kv.ConfigReader) bool { return r.ID == "" })
		outlastsProgram(n)
	}},
	"instance ends with the program": {outer: "elect", inner: "service", first: workerScript, test: func(n *nesting) {
		n.exitWith(0)
		processtest.Await(n.t, "the deregistration", func() bool { return !n.listed(n.name + "-inner") })
		outlastsProgram(n)
	}},
	"reload spares the group of a leader": {outer: "elect", inner: "run", first: workerScript, test: func(n *nesting) {
		n.exitWith(0)
		n.awaitOutput("processes that it started are still running")
		n.signal(syscall.SIGHUP)
		n.pause()
		n.wantEnded(false, n.cmd.Process.Pid)
		outlastsProgram(n)
	}},
	"daemon survives exit code 0": {outer: "elect", inner: "run", first: `setsid -f sh -c 'echo "daemon $$."; exec sleep 1000'`,
		test: func(n *nesting) {
			daemon := n.awaitProcess("daemon")
			n.exitWith(0)
			n.wantResult(0, 1, "")
			n.wantEnded(false, daemon)
		}},
	"lock waits for a worker of run":      {outer: "lock", inner: "run", first: workerScript, test: outlastsProgram},
	"job waits for a worker of a service": {outer: "queue", inner: "service", first: workerScript, test: outlastsProgram},
	"finished run is skipped": {outer: "run", inner: "lock", first: "concord lock ${CONCORD_LOCK%/*}-setup --once-per 1h -- true || exit",
		test: func(n *nesting) {
			n.change()
			n.awaitStart(2)
			n.awaitOutput("skipped")
		}},
	"failed run does not finish its job": {outer: "queue --max-attempts 2 --retry-delay 0", inner: "once-per", test: func(n *nesting) {
		n.exitWith(7)
		n.wantResult(0, 1, "dead")
	}},
	"input is read during the stop": {outer: "queue", inner: "run", first: "trap 'cat; exit 0' TERM;" + idleScript, test: func(n *nesting) {
		n.change()
		n.wantResult(0, 1, "dead")
		n.awaitOutput("the program was stopped after a change")
		n.awaitOutput("add < /dev/null")
	}},
	"no rollback after input": {outer: "queue", inner: "run --settle 1h", test: func(n *nesting) {
		n.exitWith(7)
		n.wantResult(0, 1, "dead")
		n.awaitOutput("does not return to an old configuration")
	}},
	"lost leadership after input": {outer: "queue", inner: "elect", test: func(n *nesting) {
		breaker := n.server.command(n.t, "lock break "+n.name+"-inner --yes")
		breaker.start()
		breaker.wantEnd(0)
		n.wantResult(0, 1, "dead")
	}},
	"lost leadership during a run": {outer: "elect", inner: "once-per", test: func(n *nesting) {
		n.breakLock()
		n.wantEnd(4)
	}},
	"lost lock permits no drain": {outer: "lock", inner: "service --drain 1h", first: "trap 'echo stopped; exit' TERM;" + idleScript,
		test: func(n *nesting) {
			n.breakLock()
			n.awaitOutput("stopped")
		}},
}

// innermostService follows the flags of an inner command, and adds a third command.
const innermostService = " -- concord --timeout=1m service run NAME-inner --ttl 1h --address 127.0.0.1 --port PORT --drain 0"

// endsAfterChange returns a script that leaves its input unread. After a change, it runs last and
// exits with 0.
func endsAfterChange(last string) string {
	return "[ $KEY = old ] || { " + last + " exit 0; }; " + idleScript
}

// awaitReport waits until the report of the inner command is accepted. A missing report is zero.
func (n *nesting) awaitReport(accept func(kv.ConfigReader) bool) {
	n.t.Helper()
	c, err := client.New(client.Config{Endpoints: []string{n.server.addr}, Timeout: time.Minute})
	n.check(err)
	defer c.Close()
	processtest.Await(n.t, "the report", func() bool {
		readers, err := c.Readers(n.t.Context(), n.name+"-inner.settings/")
		n.check(err)
		return accept(append(readers, kv.ConfigReader{})[0])
	})
}

// wantFatalChange checks that a change which ends the program is rejected, and ends the commands.
func (n *nesting) wantFatalChange(code int) {
	n.change()
	n.awaitReport(func(r kv.ConfigReader) bool { return r.Rejected > r.Revision })
	n.wantResult(1, 1, "") // also after exit code 0, because the helper was stopped
	n.awaitOutput(fmt.Sprint("with exit code ", code))
}

// workerScript starts a background process, which ends when the file result is deleted.
const workerScript = `while [ -e result ]; do sleep 0.05; done &`

func outlastsProgram(n *nesting) {
	n.exitWith(0)
	n.awaitOutput("processes that it started are still running")
	n.check(os.Remove(n.result.Name()))
	n.wantResult(0, 1, "")
}

// idleScript reports a start without reading its input.
const idleScript = `echo "program $$. input mail."; while :; do sleep 0.05; done`

// pause gives the commands time for a wrong reaction, for which no test can wait. The time is that
// of a new process, so it grows with the load of the machine.
func (c *invocation) pause() {
	other := c.server.command(c.t, "lock NAME -- sleep 0.2")
	other.start()
	other.wantEnd(0)
}

func TestRestartOfNestedCommands(t *testing.T) {
	t.Parallel()
	server := startSignalServer(t)
	for name, c := range restartCases {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			n := server.nest(t, c.outer, c.inner, "FIRST="+c.first)
			n.begin()
			c.test(n)
		})
	}
}

// A process manager such as supervisord connects a pipe that it never writes to.
func TestRestartWithIdleInput(t *testing.T) {
	t.Parallel()
	n := startSignalServer(t).nest(t, "run", "elect", "FIRST="+idleScript)
	_, err := n.cmd.StdinPipe()
	n.check(err)
	n.begin()
	n.change()
	n.awaitStart(2)
}
