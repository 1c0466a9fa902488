package process

import (
	"debug/elf"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

const inChild = "CONCORD_TEST_SLACK"

// printSlackOfOlderThread prints the slack of a thread that, like the monitor thread of Go, has
// started before IncreaseTimerSlack.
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

// Neither the first argument nor /proc/self/exe always names the program.
func TestTimerSlackExecutesNoOtherProgram(t *testing.T) {
	const child = "-test.run=^TestTimerSlackOfAllThreads$"
	commands := []*exec.Cmd{{Path: os.Args[0], Args: []string{"sh", child}}}
	program, err := elf.Open(os.Args[0])
	if err != nil {
		t.Fatal(err)
	}
	defer program.Close()
	if section := program.Section(".interp"); section != nil {
		loader, err := section.Data()
		if err != nil {
			t.Fatal(err)
		}
		commands = append(commands, exec.Command(unix.ByteSliceToString(loader), os.Args[0], child))
	}
	for _, cmd := range commands {
		cmd.Env = append(os.Environ(), inChild+"=1")
		if out, err := cmd.CombinedOutput(); err != nil || !strings.Contains(string(out), "result") {
			t.Errorf("%q: got error %v and output %q, want the result of the child", cmd.Args, err, out)
		}
	}
}
