//go:build linux || freebsd

package childprocess

import "syscall"

// setDeathSignal sets the signal that the program receives when this process ends. It is SIGKILL,
// because a program that ignores SIGTERM would otherwise continue without supervision.
func setDeathSignal(attr *syscall.SysProcAttr) { attr.Pdeathsig = syscall.SIGKILL }
