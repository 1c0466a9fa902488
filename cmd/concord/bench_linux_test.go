package main

import (
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

func TestProgressBarFitsNarrowTerminal(t *testing.T) {
	t.Parallel()
	c := startSignalServer(t).command(t, "bench put --rate 10 --duration 100ms --keys 1")
	c.check(unix.IoctlSetWinsize(int(c.useTerminal().Fd()), unix.TIOCSWINSZ, &unix.Winsize{Row: 24, Col: 40}))
	c.cmd.SysProcAttr.Setctty = false // the output then remains readable after the command
	c.start()
	c.awaitOutput("\r[" + strings.Repeat(" ", 17) + "]   0 %  preparing   \r")
	c.awaitOutput(": 1 call\r\n")
	c.wantEnd(0)
}
