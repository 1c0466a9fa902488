package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/concord-kv/concord/internal/sys/childprocess/processtest"
)

// limitFileSize simulates a full disk: it limits the files that the process writes to 4096 bytes.
func (c *invocation) limitFileSize() (restore func()) {
	var limit unix.Rlimit
	c.check(unix.Prlimit(c.cmd.Process.Pid, unix.RLIMIT_FSIZE, nil, &limit))
	c.check(unix.Prlimit(c.cmd.Process.Pid, unix.RLIMIT_FSIZE, &unix.Rlimit{Cur: 4096, Max: limit.Max}, nil))
	return func() { c.check(unix.Prlimit(c.cmd.Process.Pid, unix.RLIMIT_FSIZE, &limit, nil)) }
}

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
			restore := c.limitFileSize()
			value := strings.Repeat("x", 5000)
			c.put(value)
			c.awaitOutput("the program continues with the old configuration")
			restore()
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

func TestRunRepeatsAWriteThatFailedDuringARestart(t *testing.T) {
	t.Parallel()
	c := startSignalServer(t).command(t, "run --prefix NAME/ --files conf --random-delay 0 --grace 5m -- sh job")
	job := `trap 'echo stopping; until [ -e full ]; do sleep 0.01; done; exit' TERM
echo "started with $(wc -c <conf/key) bytes"; while :; do sleep 0.01; done`
	c.check(os.WriteFile(filepath.Join(c.cmd.Dir, "job"), []byte(job), 0o600))
	c.put("old")
	c.start()
	c.awaitOutput("started with 3 bytes")
	c.put(strings.Repeat("x", 5000))
	c.awaitOutput("stopping")
	restore := c.limitFileSize()
	c.check(os.WriteFile(filepath.Join(c.cmd.Dir, "full"), nil, 0o600))
	c.awaitOutput("restart with the old configuration")
	restore()
	c.awaitOutput("started with 5000 bytes")
	c.signal(unix.SIGTERM)
	c.awaitExit()
}
