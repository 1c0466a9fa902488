package childprocess

import (
	"bytes"
	"os"
	"strconv"
	"syscall"
)

// groupEnded reports whether all processes of the process group have ended. Zombie processes count
// as ended. In many containers no process reaps orphans, so zombies can remain forever.
func groupEnded(group int) bool {
	reapGroup(group)
	if syscall.Kill(-group, 0) == syscall.ESRCH {
		return true
	}
	dir, err := os.Open("/proc")
	if err != nil {
		return false
	}
	defer dir.Close()
	names, err := dir.Readdirnames(-1)
	if err != nil {
		return false
	}
	for _, name := range names {
		if _, err := strconv.Atoi(name); err == nil && runsInGroup(name, group) {
			return false
		}
	}
	return true
}

// runsInGroup reads the state and the process group from /proc/PID/stat, which proc(5) describes.
func runsInGroup(pid string, group int) bool {
	stat, err := os.ReadFile("/proc/" + pid + "/stat")
	if err != nil {
		return false // the process has ended
	}
	fields := bytes.Fields(stat[bytes.LastIndexByte(stat, ')')+1:]) // state, parent, group, …
	return len(fields) > 2 && string(fields[2]) == strconv.Itoa(group) && !bytes.ContainsAny(fields[0], "ZX")
}
