package cluster

import (
	"os/exec"
	"syscall"
)

// endWithParent makes the kernel kill the process when the parent process ends.
func endWithParent(cmd *exec.Cmd) {
	if cmd.SysProcAttr == nil {
		cmd.SysProcAttr = &syscall.SysProcAttr{}
	}
	cmd.SysProcAttr.Pdeathsig = syscall.SIGKILL
}
