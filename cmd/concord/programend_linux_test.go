package main

import (
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/concord-kv/concord/coord"
	"github.com/concord-kv/concord/internal/sys/childprocess/processtest"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/need"
)

// writeFile creates a file in the directory of the command.
func (c *invocation) writeFile(name, text string) {
	c.t.Helper()
	c.check(os.WriteFile(filepath.Join(c.cmd.Dir, name), []byte(text), 0o600))
}

// awaitProcess waits for the output "ROLE PID.", and returns the process ID.
func (c *invocation) awaitProcess(role string) int {
	c.t.Helper()
	line := regexp.MustCompile(role + ` (\d+)\.`)
	processtest.Await(c.t, "the "+role, func() bool { return line.MatchString(c.output.Output()) })
	pid, _ := strconv.Atoi(line.FindStringSubmatch(c.output.Output())[1])
	processtest.KillAtEnd(c.t, pid)
	return pid
}

// A command that a lock has started as a daemon inherits its variables, but holds no lock.
func TestCommandOutlivesItsLock(t *testing.T) {
	t.Parallel()
	c := startSignalServer(t).command(t, "lock NAME -- sh deploy")
	c.writeFile("deploy", "setsid -f concord --timeout=1m run --prefix "+c.name+"/ -- sh job; until [ -e up ]; do sleep 0.05; done")
	c.writeFile("job", helperScript+`echo "command $PPID."; touch up; until [ -e end ]; do sleep 0.05; done`)
	c.put("1")
	c.start()
	helper, command := c.awaitProcess("helper"), c.awaitProcess("command")
	c.wantEnd(0)
	c.writeFile("end", "")
	processtest.AwaitEnd(t, command)
	c.wantEnded(false, helper)
}

// A reload is sent to all machines, because its sender does not know the leader.
func TestHangupOfStandby(t *testing.T) {
	t.Parallel()
	server := startSignalServer(t)
	for _, event := range []string{"reload", "reload in a terminal", "closed terminal"} {
		t.Run(event, func(t *testing.T) {
			t.Parallel()
			c := server.command(t, "elect NAME -- true")
			leader, err := coord.Acquire(t.Context(), server.node, c.name)
			c.check(err)
			defer leader.Release(t.Context())
			if event != "reload" {
				c.useTerminal()
			}
			c.start()
			processtest.Await(t, "the standby", func() bool {
				keys, err := server.node.Range(t.Context(), kv.Range{Key: []byte(c.name + "/"), End: kv.Prefix([]byte(c.name + "/"))})
				return err == nil && len(keys.KVs) == 2
			})
			if event == "closed terminal" {
				c.check(c.keyboard.Close())
				c.wantEnd(130)
				return
			}
			c.signal(syscall.SIGHUP)
			c.pause()
			c.check(leader.Release(t.Context()))
			c.wantEnd(0)
		})
	}
}

// A program that handles Ctrl-C and exits with 0 has not failed.
func TestHandledKeyIsNoFailure(t *testing.T) {
	t.Parallel()
	c := startSignalServer(t).command(t, "run --prefix NAME/ --settle 1h --ready false -- sh job")
	c.writeFile("job", "trap 'exit 0' INT;"+idleScript)
	c.put("1")
	c.useTerminal()
	c.start()
	c.awaitProcess("program")
	_, err := c.keyboard.WriteString("\x03")
	c.check(err)
	c.wantEnd(0)
}

// A program that is still starting has no handler for the signal of --signal.
func TestReloadSignalWaitsForTheStart(t *testing.T) {
	t.Parallel()
	need.Long(t)
	c := startSignalServer(t).command(t, "run --prefix NAME/ --random-delay 0 --files conf --signal HUP -- sh job")
	c.writeFile("job", `echo "program $$."; sleep 1; trap 'exit 7' HUP; while :; do sleep 0.05; done`)
	c.put("1")
	c.start()
	c.awaitProcess("program")
	c.put("2")
	c.wantEnd(7)
}

// The daemon of a job writes to the log file of the worker, also after the end of the worker.
func TestDaemonOutlivesWorker(t *testing.T) {
	t.Parallel()
	server := startSignalServer(t)
	c := server.command(t, "queue work NAME --until-empty -- sh job")
	c.writeFile("job", "setsid -f sh daemon; until [ -e up ]; do sleep 0.05; done")
	c.writeFile("daemon", "touch up; while [ -e up ]; do sleep 0.05; done; echo late line >&2")
	_, err := coord.NewQueue(server.node, c.name).Add(t.Context(), nil)
	c.check(err)
	log, err := os.Create(filepath.Join(c.cmd.Dir, "log"))
	c.check(err)
	defer log.Close()
	c.cmd.Stderr = log
	c.start()
	c.wantEnd(0)
	c.check(os.Remove(filepath.Join(c.cmd.Dir, "up")))
	processtest.Await(t, "the line of the daemon", func() bool {
		text, err := os.ReadFile(log.Name())
		return err == nil && strings.Contains(string(text), "late line")
	})
}
