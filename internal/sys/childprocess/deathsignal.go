//go:build linux || freebsd

package childprocess

import "syscall"

// setDeathSignal makes the kernel kill the child process when this process ends. It uses SIGKILL,
// because a child could ignore SIGTERM and keep running without supervision.
func setDeathSignal(attr *syscall.SysProcAttr) { attr.Pdeathsig = syscall.SIGKILL }
