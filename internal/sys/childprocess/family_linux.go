package childprocess

import (
	"bytes"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"
)

// inheritedChildren reports whether this process already had child processes before it started one
// itself. For example, the shell command 'helper & exec concord' makes helper a child of concord.
var inheritedChildren = sync.OnceValue(reapChildren)

// adoptOrphans makes this process the parent of all orphans among its descendants, so that it can
// still find the program's descendants (the family) after their parents have ended. It is called
// before the program starts, and excludes the existing descendants, such as the daemons of an
// earlier program.
//
// An orphan does not show which process has started it. If inherited children can also leave
// orphans to this process, only the process group and the environment entry f.marker identify the
// family. PID 1 also receives the orphans of 'docker exec'. It counts them as family, because it
// cannot tell them from a daemon that has replaced its environment, as nginx does.
func (f *family) adoptOrphans() {
	_ = unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0) // without it, only the orphans in the group are found
	if inheritedChildren() {
		return
	}
	f.unrelated = map[int]bool{}
	if !reapChildren() {
		return
	}
	self := os.Getpid()
	all, _ := listProcesses()
	for _, p := range withDescendants(all, func(p processInfo) bool { return p.parent == self }) {
		f.unrelated[p.group], f.unrelated[p.id] = true, true // the process may still create a group with its own ID
	}
}

// members returns the child process and its descendants, or false if /proc is not available.
func (f *family) members() ([]processInfo, bool) {
	all, ok := listProcesses()
	self := os.Getpid()
	members := withDescendants(all, func(p processInfo) bool {
		adopted := f.unrelated != nil && p.parent == self && !f.unrelated[p.group]
		return p.group == f.group || adopted || f.known[p.id] == p.started || p.hasVariable(f.marker)
	})
	// Omit zombie processes that are not our own children, because in many containers nobody ever
	// reaps them.
	//
	// Keep our own zombie children until we reap them. While they are listed, the caller scans
	// again, and so finds any process that they forked just before they died.
	return slices.DeleteFunc(members, func(p processInfo) bool {
		// Ignore daemons of other users. This process has no permission to kill them, so it would
		// wait forever for their exit.
		return p.zombie && p.parent != self || p.group != f.group && syscall.Kill(p.id, 0) != nil
	}), ok
}

// startTimes returns the current members in the form of f.known.
func (f *family) startTimes() map[int]string {
	times := map[int]string{}
	members, _ := f.members()
	for _, p := range members {
		times[p.id] = p.started
	}
	return times
}

// others returns the descendants of the child process that have left its process group.
// It omits the guards of nested commands, which end by themselves after killing their programs.
func (f *family) others() (pids []int) {
	members, _ := f.members()
	for _, p := range members {
		if p.group != f.group && !p.isActiveGuard() {
			pids = append(pids, p.id)
		}
	}
	return pids
}

func (f *family) groupEnded() bool {
	if f.groupEmpty() {
		return true
	}
	members, ok := f.members()
	return ok && !slices.ContainsFunc(members, func(p processInfo) bool { return p.group == f.group })
}

func (f *family) allEnded() bool {
	members, ok := f.members()
	return ok && len(members) == 0 || !ok && f.groupEmpty()
}

// hidesSuspension reports whether a descendant of the child seems to be suspended, waiting for the
// terminal. wait4(2) cannot tell, because it sees only the direct child.
func (f *family) hidesSuspension() bool {
	// Look at the descendants only if the child ignores or catches SIGTTIN, as timeout(1) does. Any
	// other child is suspended together with the rest of its process group, and wait4(2) reports
	// that.
	if program, ok := readProcess(strconv.Itoa(f.group)); !ok || !program.handlesTTIN {
		return false
	}
	all, _ := listProcesses()
	return slices.ContainsFunc(all, func(p processInfo) bool { return p.group == f.group && p.suspended })
}

type processInfo struct {
	id, parent, group int
	started           string // in clock ticks since the boot; never empty
	zombie, suspended bool
	handlesTTIN       bool // the process ignores or catches SIGTTIN
}

// listProcesses returns all processes. It returns false if /proc is missing, or if it belongs to
// another PID namespace, whose numbers would identify the wrong processes.
func listProcesses() (all []processInfo, ok bool) {
	if self, err := os.Readlink("/proc/self"); err != nil || self != strconv.Itoa(os.Getpid()) {
		return nil, false
	}
	entries, err := os.ReadDir("/proc")
	for _, entry := range entries {
		if p, ok := readProcess(entry.Name()); ok {
			all = append(all, p)
		}
	}
	return all, err == nil
}

// readProcess reads /proc/PID/stat, which proc(5) describes.
func readProcess(pid string) (p processInfo, ok bool) {
	id, err := strconv.Atoi(pid)
	if err != nil {
		return p, false
	}
	stat, err := os.ReadFile("/proc/" + pid + "/stat")
	const state, parent, group, threads, started, ignored, caught = 0, 1, 2, 17, 19, 30, 31 // the fields after the name
	fields := strings.Fields(string(stat[bytes.LastIndexByte(stat, ')')+1:]))
	if err != nil || len(fields) <= caught {
		return p, false // the process has ended
	}
	number := func(field int) int {
		n, _ := strconv.Atoi(fields[field])
		return n
	}
	return processInfo{
		id: id, parent: number(parent), group: number(group), started: fields[started],
		zombie:      strings.ContainsAny(fields[state], "ZX") && number(threads) <= 1, // the state is that of the first thread
		suspended:   fields[state] == "T",
		handlesTTIN: (number(ignored)|number(caught))&(1<<(syscall.SIGTTIN-1)) != 0,
	}, true
}

// hasVariable reports whether the process was started with the entry NAME=VALUE in its environment.
func (p processInfo) hasVariable(entry string) bool {
	if entry == "" {
		return false
	}
	environment, err := os.ReadFile("/proc/" + strconv.Itoa(p.id) + "/environ")
	return err == nil && slices.Contains(strings.Split(string(environment), "\x00"), entry)
}

// isActiveGuard reports whether the process is a [guard] that is not suspended.
func (p processInfo) isActiveGuard() bool {
	args, err := os.ReadFile("/proc/" + strconv.Itoa(p.id) + "/cmdline")
	return err == nil && !p.suspended && string(args) == strings.Join(guardArgs, "\x00")+"\x00"
}

// withDescendants returns the processes for which isRoot is true, and their descendants.
func withDescendants(all []processInfo, isRoot func(processInfo) bool) (found []processInfo) {
	children := map[int][]processInfo{}
	for _, p := range all {
		if isRoot(p) {
			found = append(found, p)
		} else {
			children[p.parent] = append(children[p.parent], p)
		}
	}
	for i := 0; i < len(found); i++ {
		found = append(found, children[found[i].id]...)
	}
	return found
}
