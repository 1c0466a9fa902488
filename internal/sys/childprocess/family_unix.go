//go:build unix

package childprocess

import (
	"math"
	"syscall"
)

// noGroup is the process group of a program that has not started. No process has this number, whereas
// 0 would select the caller's own group.
const noGroup = math.MaxInt32

// family identifies a program and its descendants.
type family struct {
	group int // the process group; also the process ID of the program
	// marker is an environment variable (NAME=VALUE) that only the program and its descendants have, or "".
	marker string
	// unrelated contains the process groups of this process's children that have nothing to do with the child program. All other
	// children of this process, such as adopted orphans, count as descendants of the program. If unrelated is nil, being a child of
	// this process does not make a process count as a descendant.
	unrelated map[int]bool
}

// signalGroup sends s to all processes of the group. An error means that the group has ended.
func (f *family) signalGroup(s syscall.Signal) { _ = syscall.Kill(-f.group, s) }

// signalAll sends s to the program and all its descendants.
func (f *family) signalAll(s syscall.Signal) {
	others := f.others() // list them before the signal: after a parent has ended, its children may not be found
	f.signalGroup(s)
	signalEach(others, s)
}

func signalEach(pids []int, s syscall.Signal) {
	for _, pid := range pids {
		_ = syscall.Kill(pid, s)
	}
}

func (f *family) inGroup(pid int) bool {
	group, err := syscall.Getpgid(pid)
	return err == nil && group == f.group
}

// groupEmpty reports whether the process group contains no process, not even a zombie.
func (f *family) groupEmpty() bool { return syscall.Kill(-f.group, 0) == syscall.ESRCH }
