package main

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/concord-kv/concord/internal/sys/childprocess/processtest"
)

// TestInputSignals checks that one signal ends each command that waits for input.
func TestInputSignals(t *testing.T) {
	t.Parallel()
	server := startSignalServer(t)
	for args := range inputCommands {
		for _, s := range endSignals {
			t.Run(args+"/"+unix.SignalName(s), func(t *testing.T) {
				t.Parallel()
				c := server.command(t, args)
				path := filepath.Join(c.cmd.Dir, "in.env")
				c.check(syscall.Mkfifo(path, 0o600))
				pipe, err := os.OpenFile(path, os.O_RDWR, 0)
				c.check(err)
				defer pipe.Close()
				_, err = pipe.WriteString("x")
				c.check(err)
				c.cmd.Stdin = pipe
				c.start()
				processtest.Await(t, "the first read", func() bool { return unread(pipe) == 0 })
				c.signal(s)
				c.wantEnd(128 + int(s))
			})
		}
	}
}

// unread returns the number of bytes in a pipe.
func unread(pipe *os.File) int {
	n, _ := unix.IoctlGetInt(int(pipe.Fd()), unix.TIOCINQ)
	return n
}

// TestPromptSignals checks that one signal ends each command that waits for a key, and that the
// terminal has its old settings afterwards.
func TestPromptSignals(t *testing.T) {
	t.Parallel()
	server := startSignalServer(t)
	for _, command := range terminalCommands {
		for _, s := range endSignals {
			t.Run(command.args+"/"+unix.SignalName(s), func(t *testing.T) {
				t.Parallel()
				c := server.command(t, command.args)
				tty := c.useTerminal()
				c.cmd.SysProcAttr.Setctty = false // the terminal then remains usable after the command
				echoes := func() bool {
					settings, err := unix.IoctlGetTermios(int(tty.Fd()), unix.TCGETS)
					c.check(err)
					return settings.Lflag&unix.ECHO != 0
				}
				c.put("1")
				c.start()
				c.awaitOutput(command.prompt)
				processtest.Await(t, "the end of the echo", func() bool { return command.source == "cmdutil/confirm.go" || !echoes() })
				c.signal(s)
				if code := c.awaitExit(); code == 2 || !echoes() { // Go exits with 2 after it has printed all stacks
					t.Errorf("exit code %d, echo %v; want a regular end with echo", code, echoes())
				}
			})
		}
	}
}

// TestBlockedOutput checks that one signal ends a command whose output is not read.
func TestBlockedOutput(t *testing.T) {
	t.Parallel()
	c := startSignalServer(t).command(t, "watch NAME/key --rev 1")
	r, w, err := os.Pipe()
	c.check(err)
	defer r.Close()
	defer w.Close()
	size, err := unix.FcntlInt(w.Fd(), unix.F_SETPIPE_SZ, 1) // one page
	c.check(err)
	c.put(strings.Repeat("x", 4*size))
	c.cmd.Stdout = w
	c.start()
	processtest.Await(t, "the first output", func() bool { return unread(r) > 0 })
	c.signal(syscall.SIGTERM)
	c.wantEnd(143)
}
