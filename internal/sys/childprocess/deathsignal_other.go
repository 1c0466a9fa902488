//go:build unix && !linux && !freebsd

package childprocess

import "syscall"

// setDeathSignal does nothing: on this system, a program continues after kill -9 of this process.
func setDeathSignal(*syscall.SysProcAttr) {}
