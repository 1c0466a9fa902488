//go:build unix

package childprocess

import (
	"os"
	"os/exec"
	"syscall"
)

// StartRelay starts a process that copies from a pipe to a file, until all writers have closed the
// pipe. It can outlive this process, as the writers can. Call it between calls of [Run].
func StartRelay(pipe, file *os.File) error {
	cmd := exec.Command("cat")
	cmd.Stdin, cmd.Stdout = pipe, file
	cmd.Dir, cmd.Env = "/", []string{}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true} // an outer lock must not wait for it
	if err := cmd.Start(); err != nil {
		return err
	}
	return cmd.Process.Release() // reapBetweenPrograms reaps it
}
