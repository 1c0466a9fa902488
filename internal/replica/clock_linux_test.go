package replica

import (
	"os"
	"os/exec"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/concord-kv/concord/test/harness/need"
)

// A read lease must also expire while the computer is suspended. The test runs itself in a time
// namespace, whose clocks look as after a suspension of one hour.
func TestClockIncludesSuspendedTime(t *testing.T) {
	t.Parallel()
	const isChild = "TEST_AFTER_SUSPENSION"
	if os.Getenv(isChild) != "" {
		var awake unix.Timespec
		if err := unix.ClockGettime(unix.CLOCK_MONOTONIC, &awake); err != nil {
			t.Fatal(err)
		}
		if suspended := time.Duration(boottime() - awake.Nano()); suspended < time.Hour {
			t.Errorf("the clock includes %v of suspended time, want at least 1h", suspended)
		}
		return
	}
	afterSuspension := func(command ...string) ([]byte, error) {
		args := append([]string{"--map-root-user", "--fork", "--time", "--boottime=3600"}, command...)
		cmd := exec.CommandContext(t.Context(), "unshare", args...)
		cmd.Env = append(os.Environ(), isChild+"=1")
		return cmd.CombinedOutput()
	}
	_, err := afterSuspension("true")
	need.That(t, err == nil, "unshare and time namespaces")
	if out, err := afterSuspension(os.Args[0], "-test.run=^"+t.Name()+"$"); err != nil {
		t.Errorf("%v:\n%s", err, out)
	}
}
