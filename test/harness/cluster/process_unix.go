//go:build unix

package cluster

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
)

// Pause suspends the process with SIGSTOP. Its connections stay open.
func (p *Process) Pause() error { return p.Cmd.Process.Signal(syscall.SIGSTOP) }

// CheckPaused fails while a thread still runs. On a busy machine, a process can serve requests for
// some time after [Process.Pause]. Without /proc, it always succeeds.
func (p *Process) CheckPaused() error {
	threads, err := filepath.Glob(p.procFile("task/*/status"))
	if err != nil {
		return err
	}
	for _, file := range threads {
		text, err := os.ReadFile(file)
		if err != nil {
			return err
		}
		if !strings.Contains(string(text), "\nState:\tT") {
			return fmt.Errorf("%s shows a thread that is not stopped", file)
		}
	}
	return nil
}

// Resume lets a paused process continue.
func (p *Process) Resume() error { return p.Cmd.Process.Signal(syscall.SIGCONT) }
