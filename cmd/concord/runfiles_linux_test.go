package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/concord-kv/concord/internal/childprocess/processtest"
)

// The limit for the size of files stands for a full disk.
func TestRunRepeatsAFailedWrite(t *testing.T) {
	t.Parallel()
	server := startSignalServer(t)
	for name, flags := range map[string]string{"restart": "", "signal": "--signal WINCH"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := server.command(t, "run --prefix NAME/ --files conf --random-delay 0 "+flags+" -- sh job")
			c.check(os.WriteFile(filepath.Join(c.cmd.Dir, "job"), []byte("echo started; exec sleep 1000"), 0o600))
			c.put("old")
			c.start()
			c.awaitOutput("started")
			var limit unix.Rlimit
			c.check(unix.Prlimit(c.cmd.Process.Pid, unix.RLIMIT_FSIZE, nil, &limit))
			c.check(unix.Prlimit(c.cmd.Process.Pid, unix.RLIMIT_FSIZE, &unix.Rlimit{Cur: 4096, Max: limit.Max}, nil))
			value := strings.Repeat("x", 5000)
			c.put(value)
			c.awaitOutput("the program continues with the old configuration")
			c.check(unix.Prlimit(c.cmd.Process.Pid, unix.RLIMIT_FSIZE, &limit, nil))
			processtest.Await(t, "the new value", func() bool {
				got, _ := os.ReadFile(filepath.Join(c.cmd.Dir, "conf", "key"))
				return string(got) == value
			})
			c.signal(unix.SIGTERM)
			c.awaitExit()
			if starts := strings.Count(c.output.Output(), "started"); starts > 2 {
				t.Errorf("the program has started %d times, want at most 2", starts)
			}
		})
	}
}
