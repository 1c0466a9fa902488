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

// slackTestEnv is set in the process that [TestIncreaseTimerSlack] starts.
const slackTestEnv = "CONCORD_TEST_SLACK"

// TestIncreaseTimerSlack checks that the slack is increased in the same process, except if it was
// changed from outside or if there is a single CPU.
func TestIncreaseTimerSlack(t *testing.T) {
	if os.Getenv(slackTestEnv) != "" {
		IncreaseTimerSlack()
		slack, err := unix.PrctlRetInt(unix.PR_GET_TIMERSLACK, 0, 0, 0, 0)
		fmt.Println("result", os.Getpid(), os.Args[0], os.Args[2], slack, err)
		return
	}
	runtime.LockOSThread() // a child inherits the slack of the thread that forks
	defer runtime.UnlockOSThread()
	before, err := unix.PrctlRetInt(unix.PR_GET_TIMERSLACK, 0, 0, 0, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := unix.Prctl(unix.PR_SET_TIMERSLACK, uintptr(before), 0, 0, 0); err != nil {
			t.Error(err)
		}
	}()
	const chosen = 77 * time.Microsecond
	for _, c := range []struct {
		given, want time.Duration
		cpus        string
	}{{defaultSlack, memberSlack, "2"}, {defaultSlack, defaultSlack, "1"}, {chosen, chosen, "2"}} {
		if err := unix.Prctl(unix.PR_SET_TIMERSLACK, uintptr(c.given), 0, 0, 0); err != nil {
			t.Fatal(err)
		}
		cmd := exec.Command(os.Args[0], "-test.run=^TestIncreaseTimerSlack$", "an argument")
		cmd.Args[0] = "a name"
		cmd.Env = append(os.Environ(), slackTestEnv+"=1", "GOMAXPROCS="+c.cpus)
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		if want := fmt.Sprintln("result", cmd.Process.Pid, "a name an argument", int(c.want), nil); !strings.Contains(string(out), want) {
			t.Errorf("slack %v with %s CPUs: output %q, want %q", c.given, c.cpus, out, want)
		}
	}
}
