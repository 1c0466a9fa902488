//go:build linux

package main

import (
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"regexp"
	"strconv"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"
)

// terminal is the shell that runs the examples of a manual page. It writes to a pseudo-terminal,
// because many commands print less to a pipe. The shell is killed when the test's PID namespace
// ends.
type terminal struct {
	shell *exec.Cmd
	input io.Writer

	mu     sync.Mutex
	output []byte
}

// endMark matches the marker that the shell prints after the output of each command. The marker
// contains the exit code.
var endMark = regexp.MustCompile("\x01(\\d+)\x01")

func openTerminal(machine string) (*terminal, error) {
	master, slave, err := openPTY()
	if err != nil {
		return nil, fmt.Errorf("open a pseudo-terminal: %w", err)
	}
	defer slave.Close()
	t := &terminal{shell: exec.Command("bash", "-c", "open_shell "+machine)} // a function of .ci/manual
	t.shell.Stdout, t.shell.Stderr, t.shell.SysProcAttr = slave, slave, &syscall.SysProcAttr{Setsid: true}
	if t.input, err = t.shell.StdinPipe(); err == nil {
		err = t.shell.Start()
	}
	if err != nil {
		return nil, errors.Join(err, master.Close())
	}
	go io.Copy(t, master)
	_, err = fmt.Fprintln(t.input, "trap : INT") // Ctrl-C ends only the command
	return t, err
}

func openPTY() (master, slave *os.File, err error) {
	if master, err = os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0); err != nil {
		return nil, nil, err
	}
	number, err := unix.IoctlGetUint32(int(master.Fd()), unix.TIOCGPTN)
	if err == nil {
		err = unix.IoctlSetPointerInt(int(master.Fd()), unix.TIOCSPTLCK, 0)
	}
	if err == nil {
		slave, err = os.OpenFile(fmt.Sprint("/dev/pts/", number), os.O_RDWR|unix.O_NOCTTY, 0)
	}
	if err != nil {
		return nil, nil, errors.Join(err, master.Close())
	}
	return master, slave, nil
}

// Write receives the output of the shell.
func (t *terminal) Write(data []byte) (int, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.output = append(t.output, data...)
	return len(data), nil
}

func (t *terminal) clear() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.output = nil
}

func (t *terminal) start(command string) error {
	t.clear()
	_, err := fmt.Fprintf(t.input, "{ %s\n} </dev/null; printf '\\1%%d\\1' $?\n", command)
	return err
}

// running is the placeholder for the exit code of a command that has not ended yet.
const running = -1

func (t *terminal) result() (output string, code int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	m := endMark.FindSubmatchIndex(t.output)
	if m == nil {
		return string(t.output), running
	}
	code, _ = strconv.Atoi(string(t.output[m[2]:m[3]])) // the pattern matches only digits
	return string(t.output[:m[0]]), code
}

// await waits until the current shell command ends or times out, and returns its output and exit
// code. It returns earlier if the optional callback returns true for the output so far.
func (t *terminal) await(enough func(output string) bool) (output string, code int) {
	eventually(func() bool {
		output, code = t.result()
		return code != running || enough != nil && enough(output)
	})
	return output, code
}

func (t *terminal) interrupt() error {
	if err := syscall.Kill(-t.shell.Process.Pid, syscall.SIGINT); err != nil {
		return err
	}
	if output, code := t.await(nil); code == running {
		return fmt.Errorf("the command does not end after Ctrl-C:\n%s", output)
	}
	return nil
}
