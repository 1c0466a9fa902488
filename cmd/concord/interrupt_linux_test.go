package main

import (
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/concord-kv/concord/internal/sys/childprocess/processtest"
	"github.com/concord-kv/concord/kv"
)

// wantDeathByInterrupt checks that SIGINT has killed the process. A shell continues its script
// after any exit code, including 130.
func (c *invocation) wantDeathByInterrupt() {
	c.t.Helper()
	c.awaitExit()
	status := c.cmd.ProcessState.Sys().(syscall.WaitStatus)
	if !status.Signaled() || status.Signal() != syscall.SIGINT {
		c.t.Errorf("the process has ended with %v; want the death by SIGINT", c.cmd.ProcessState)
	}
}

func (c *invocation) pressCtrlC() {
	c.t.Helper()
	_, err := c.keyboard.WriteString("\x03")
	c.check(err)
}

// files returns the paths in the directory of the command that match pattern.
func (c *invocation) files(pattern string) []string {
	c.t.Helper()
	paths, err := filepath.Glob(filepath.Join(c.cmd.Dir, pattern))
	c.check(err)
	return paths
}

func TestInterruptStopsScript(t *testing.T) {
	t.Parallel()
	server := startSignalServer(t)
	for _, test := range []struct{ args, output string }{
		{"del --prefix NAME/", "[y/N] "},
		{"watch NAME/key --rev 1 --limit 2", "PUT"},
		{"edit NAME/key", "program"},
		{"template job rendered --once --check $VISUAL;{}", "program"},
	} {
		t.Run(test.args, func(t *testing.T) {
			t.Parallel()
			c := server.command(t, test.args)
			bash, err := exec.LookPath("bash")
			c.check(err)
			c.cmd.Path = bash
			c.cmd.Args = append([]string{"bash", "-c", `"$@"; echo continued`, "bash"}, c.cmd.Args...)
			c.writeFile("job", `echo "program $$."; exec sleep 1000`)
			c.put("1")
			_, err = kv.Put(t.Context(), server.node, c.name+"/second", "2") // del asks only for several keys
			c.check(err)
			c.useTerminal()
			c.start()
			c.awaitOutput(test.output)
			c.pressCtrlC()
			c.wantDeathByInterrupt()
			if left := append(c.files("concord-edit-*"), c.files(".concord-*.tmp")...); len(left) > 0 {
				t.Errorf("the command has left %q; want no temporary file", left)
			}
		})
	}
}

func TestInterruptAsNormalEndKeepsExitCode(t *testing.T) {
	t.Parallel()
	server := startSignalServer(t)
	for args, output := range map[string]string{"watch NAME/key --rev 1": "PUT", "lock NAME-lock": "-lock/", "template job rendered": "wrote"} {
		t.Run(args, func(t *testing.T) {
			t.Parallel()
			c := server.command(t, args)
			c.writeFile("job", "text")
			c.put("1")
			c.start()
			c.awaitOutput(output)
			c.signal(syscall.SIGINT)
			c.wantEnd(0)
		})
	}
}

// The member accepts the connection, but never responds.
func TestInterruptedRequest(t *testing.T) {
	t.Parallel()
	processtest.ResetSignals()
	const read = "concord: interrupted by a signal\n"
	const write = "interrupted by a signal; the change may have happened\n"
	for args, want := range map[string]string{
		"wait key": read, "get key": read, "put key value": write, "queue add jobs x": write, "token create --role root": write,
	} {
		t.Run(args, func(t *testing.T) {
			t.Parallel()
			listener, err := net.Listen("tcp", "127.0.0.1:0")
			if err != nil {
				t.Fatal(err)
			}
			defer listener.Close()
			c := (&signalServer{addr: listener.Addr().String()}).command(t, args)
			c.start()
			conn, err := listener.Accept()
			c.check(err)
			defer conn.Close()
			_, err = conn.Read(make([]byte, 1))
			c.check(err)
			c.signal(syscall.SIGINT)
			c.wantDeathByInterrupt()
			c.awaitOutput(want)
			if output := c.output.Output(); strings.Contains(output, "context canceled") || strings.Contains(output, "cluster status") {
				t.Errorf("output = %q; want only the interruption as the cause", output)
			}
		})
	}
}

func TestClosedTerminalFinishesNoImport(t *testing.T) {
	t.Parallel()
	source, target := startSignalServer(t), startSignalServer(t)
	c := target.command(t, "import etcd --watch --from "+source.addr)
	_, err := kv.Put(t.Context(), source.node, "key", "1")
	c.check(err)
	c.useTerminal()
	c.start()
	c.awaitOutput("copy complete")
	c.check(c.keyboard.Close())
	c.wantEnd(1)
	if _, err := kv.Get(t.Context(), target.node, kv.ReservedPrefix+"import", kv.Strong); err != nil {
		t.Errorf("read the marker of the unfinished import: %v", err)
	}
}

func TestAbandonedEditKeepsOnlyChangedText(t *testing.T) {
	t.Parallel()
	server := startSignalServer(t)
	for edit, want := range map[string]int{":": 0, `echo 2 >"$1"`: 1} {
		c := server.command(t, "edit NAME/key")
		c.writeFile("job", edit+`; echo "program $$."; exec sleep 1000`)
		c.put("1")
		c.start()
		c.awaitProcess("program")
		c.signal(syscall.SIGTERM)
		c.wantEnd(1)
		if left := c.files("concord-edit-*"); len(left) != want {
			t.Errorf("after the edit %q, the files %q remain; want %d", edit, left, want)
		}
	}
}

func TestTemplateRemovesFileOfKilledRun(t *testing.T) {
	t.Parallel()
	server := startSignalServer(t)
	killed := server.command(t, "template job rendered --check $VISUAL;{}")
	killed.writeFile("job", `echo "program $$."; exec sleep 1000`)
	killed.start()
	killed.awaitProcess("program")
	killed.signal(syscall.SIGKILL)
	killed.awaitExit()
	foreign := filepath.Join(killed.cmd.Dir, ".concord-other.tmp")
	killed.check(os.WriteFile(foreign, nil, 0o600))

	c := server.command(t, "template job rendered")
	c.cmd.Dir = killed.cmd.Dir
	c.start()
	c.awaitOutput("wrote")
	if left := c.files(".concord-*.tmp"); len(left) != 1 || left[0] != foreign {
		t.Errorf("the files %q remain; want only %s", left, foreign)
	}
}

func TestTemplateExplainsItsEndAtHangup(t *testing.T) {
	t.Parallel()
	c := startSignalServer(t).command(t, "template job rendered")
	c.writeFile("job", "text")
	c.start()
	c.awaitOutput("wrote")
	c.signal(syscall.SIGHUP)
	c.wantEnd(0)
	c.awaitOutput("SIGHUP ends this command")
}
