package processtest

import (
	"bytes"
	"fmt"
	"os"
	"os/signal"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// ResetSignals makes new child processes react normally to terminal signals such as SIGHUP and
// SIGINT. They would otherwise ignore some of them if the tests run under nohup or inside the
// shell's $(...).
func ResetSignals() {
	status, _ := os.ReadFile("/proc/self/status")
	_, field, _ := bytes.Cut(status, []byte("SigIgn:"))
	var ignored uint64
	_, _ = fmt.Sscanf(string(field), "%x", &ignored)
	for _, s := range []syscall.Signal{syscall.SIGHUP, syscall.SIGINT, syscall.SIGTSTP, syscall.SIGTTIN, syscall.SIGTTOU} {
		if ignored&(1<<(s-1)) != 0 {
			signal.Notify(make(chan os.Signal, 1), s) // execve resets a handled signal to its default
		}
	}
}

// OpenTerminal returns the master end and the slave end of a new pseudo-terminal. The test writes
// input to the master, and reads output from it. The tested process uses the slave. Closing the
// master closes the terminal.
func OpenTerminal(t testing.TB) (keyboard, tty *os.File) {
	t.Helper()
	ResetSignals()
	fd, err := unix.Open("/dev/ptmx", unix.O_RDWR|unix.O_NOCTTY|unix.O_CLOEXEC|unix.O_NONBLOCK, 0)
	if err != nil {
		t.Fatal(err)
	}
	keyboard = os.NewFile(uintptr(fd), "/dev/ptmx")
	t.Cleanup(func() { _ = keyboard.Close() })
	number, err := unix.IoctlGetInt(fd, unix.TIOCGPTN)
	if err == nil {
		err = unix.IoctlSetPointerInt(fd, unix.TIOCSPTLCK, 0)
	}
	if err == nil {
		tty, err = os.OpenFile(fmt.Sprintf("/dev/pts/%d", number), os.O_RDWR|syscall.O_NOCTTY, 0)
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = tty.Close() })
	return keyboard, tty
}

// State returns the state of a process as proc(5) defines it, for example 'T' for a suspended
// process and 'Z' for a zombie. It returns 0 if the process does not exist.
func State(pid int) byte {
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil || len(stat) == 0 {
		return 0
	}
	return stat[bytes.LastIndexByte(stat, ')')+2]
}

// Ended reports whether a process is a zombie or does not exist.
func Ended(pid int) bool {
	state := State(pid)
	return state == 0 || state == 'Z' || state == 'X'
}

// KillAtEnd kills a process at the end of the test, unless it has ended by then.
func KillAtEnd(t testing.TB, pid int) {
	if p, err := os.FindProcess(pid); err == nil { // refers to this process even if its number is reused
		t.Cleanup(func() { _ = p.Kill() })
	}
}

// Await waits until condition returns true. After one minute, the test fails.
func Await(t testing.TB, what string, condition func() bool) {
	t.Helper()
	for end := time.Now().Add(time.Minute); !condition(); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("waited one minute for %s", what)
		}
	}
}

// AwaitEnd waits until a process has ended.
func AwaitEnd(t testing.TB, pid int) {
	t.Helper()
	Await(t, fmt.Sprintf("the end of process %d", pid), func() bool { return Ended(pid) })
}

// AwaitSuspended waits until a process is suspended, or until it runs if suspended is false.
func AwaitSuspended(t testing.TB, pid int, suspended bool) {
	t.Helper()
	Await(t, fmt.Sprintf("process %d to have suspended=%v", pid, suspended), func() bool {
		return !Ended(pid) && (State(pid) == 'T') == suspended
	})
}
