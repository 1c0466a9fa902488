package cluster

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
)

// Memory returns a field of /proc/PID/status in bytes. VmRSS is the resident memory, and VmHWM is
// its peak.
func (p *Process) Memory(field string) (int64, error) {
	kib, err := sumFields(p.procFile("status"), field)
	return kib << 10, err
}

// ResetPeakMemory sets the peak resident memory to the current resident memory. It needs Linux.
func (p *Process) ResetPeakMemory() error {
	return os.WriteFile(p.procFile("clear_refs"), []byte("5"), 0) // see proc_pid_clear_refs(5)
}

// ContextSwitches returns the voluntary and involuntary context switches of all threads that still
// exist. It needs Linux.
func (p *Process) ContextSwitches() (total int64, err error) {
	threads, err := filepath.Glob(p.procFile("task/*/status"))
	if err != nil {
		return 0, err
	}
	for _, file := range threads {
		n, err := sumFields(file, "voluntary_ctxt_switches", "nonvoluntary_ctxt_switches")
		threadEnded := errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ESRCH)
		if err != nil && !threadEnded {
			return 0, err
		}
		total += n
	}
	return total, nil
}

func (p *Process) procFile(name string) string {
	return fmt.Sprintf("/proc/%d/%s", p.Cmd.Process.Pid, name)
}

// sumFields adds the numbers of the named fields in a file such as /proc/PID/status.
func sumFields(file string, fields ...string) (sum int64, err error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return 0, err
	}
	for _, field := range fields {
		_, rest, _ := strings.Cut(string(text), "\n"+field+":")
		var n int64
		if _, err := fmt.Sscan(rest, &n); err != nil {
			return 0, fmt.Errorf("read %s in %s: %w", field, file, err)
		}
		sum += n
	}
	return sum, nil
}
