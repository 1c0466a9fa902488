package daemon

import (
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// printSlackOfOlderThread prints the slack of a thread that, like the monitor thread of Go, has started before IncreaseTimerSlack.
func printSlackOfOlderThread() {
	slack := make(chan time.Duration)
	tuned := make(chan struct{})
	go func() {
		runtime.LockOSThread()
		slack <- 0
		<-tuned
		slack <- threadSlack()
	}()
	<-slack
	IncreaseTimerSlack()
	close(tuned)
	fmt.Println("result", os.Getpid(), os.Args, <-slack)
}

// CI runs this test without cgo, and with cgo and the race detector.
func TestTimerSlackOfAllThreads(t *testing.T) {
	const inChild = "CONCORD_TEST_SLACK"
	if os.Getenv(inChild) != "" {
		printSlackOfOlderThread()
		return
	}
	runtime.LockOSThread() // a child inherits the slack of this thread, which ends with the test
	const chosen = 77 * time.Microsecond
	for given, want := range map[time.Duration]time.Duration{defaultSlack: memberSlack, chosen: chosen} {
		if err := unix.Prctl(unix.PR_SET_TIMERSLACK, uintptr(given), 0, 0, 0); err != nil {
			t.Fatal(err)
		}
		cmd := exec.Command(os.Args[0], "-test.run=^TestTimerSlackOfAllThreads$", "an argument")
		cmd.Args[0] = "sh" // another program, which the child must not execute
		cmd.Env = append(os.Environ(), inChild+"=1")
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		if line := fmt.Sprintln("result", cmd.Process.Pid, cmd.Args, want); !strings.Contains(string(out), line) {
			t.Errorf("inherited slack %v: got %q, want %q", given, out, line)
		}
	}
}
