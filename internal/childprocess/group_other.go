//go:build unix && !linux

package childprocess

import "syscall"

func groupEnded(group int) bool {
	reapGroup(group)
	return syscall.Kill(-group, 0) == syscall.ESRCH
}
