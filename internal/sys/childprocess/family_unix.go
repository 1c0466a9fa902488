//go:build unix

package childprocess

import (
	"cmp"
	"math"
	"slices"
	"syscall"
)

// noGroup is a placeholder for the process group ID until the child process has started. No real
// group has this ID. 0 would be unsafe, because it means the group of this process.
const noGroup = math.MaxInt32

// family identifies a program and its descendants.
type family struct {
	group int // the process group; also the process ID of the program
	// marker is an environment variable (NAME=VALUE) that identifies the child process and its
	// descendants. No other process has it. It can be empty.
	marker string
	// unrelated contains the process groups that are known not to descend from the started program.
	// Children of this process in any other group are taken to be orphans adopted from the program.
	// If the map is nil, no child is taken to be such an orphan.
	unrelated map[int]bool
	// known maps the IDs of descendants to their start times, which reveal the reuse of an ID.
	// These processes stay in the family after their parents have ended.
	known map[int]string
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

// asGroups replaces the processes whose group leader is in pids with the negative ID of the group.
// A signal for the group also reaches the children that have started since pids was listed.
func asGroups(pids []int) (targets []int) {
	for _, pid := range pids {
		target := pid
		if group, err := syscall.Getpgid(pid); err == nil && group > 1 && slices.Contains(pids, group) {
			target = -group // -1 would mean all processes
		}
		targets = append(targets, target)
	}
	// A command usually has a lower ID than its program, and must learn of the stop first.
	slices.SortFunc(targets, func(a, b int) int { return cmp.Compare(max(a, -a), max(b, -b)) })
	return slices.Compact(targets)
}

func (f *family) inGroup(pid int) bool {
	group, err := syscall.Getpgid(pid)
	return err == nil && group == f.group
}

// groupEmpty reports whether the process group contains no process, not even a zombie.
func (f *family) groupEmpty() bool { return syscall.Kill(-f.group, 0) == syscall.ESRCH }
