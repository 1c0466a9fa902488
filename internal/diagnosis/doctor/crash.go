package doctor

import (
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"runtime/debug"
	"strings"

	"github.com/concord-kv/concord/internal/storage/datadir"
	"github.com/concord-kv/concord/internal/sys/resources"
)

// processName is a file in the diagnosis directory that a clean stop removes. Its first line is a
// [machineState], and the rest is the crash output of the Go runtime. After a failure, it contains
// only failurePrefix and the error.
const processName, failurePrefix = "process", "failure: "

// Crash describes how a process has ended. It never quotes crash output, which can contain a value.
type Crash struct {
	Cause, Next string
	// Recurs is true if the cause probably ends the next process too.
	Recurs bool
}

var unknownCrash = Crash{
	Cause: "its previous process ended without a clean stop",
	Next:  "read the end of its previous log, and search the kernel's log for a lack of memory or a reboot",
}

// machineState contains what Linux reveals about reboots and the OOM killer. The counter is that of
// the machine, because a restarted container or service gets a new cgroup.
type machineState struct {
	oomKills   int64
	bootID     string
	cpuSeconds int64 // the limit of the process, or 0
}

func readMachineState(root fs.FS) machineState {
	bootID, _ := fs.ReadFile(root, "proc/sys/kernel/random/boot_id") // only on Linux
	counters, _ := fs.ReadFile(root, "proc/vmstat")
	return machineState{
		oomKills: counterIn(string(counters), "oom_kill"), bootID: strings.TrimSpace(string(bootID)), cpuSeconds: resources.CPUSeconds(root),
	}
}

// WatchProcess returns the crash of the previous process with this data directory, or nil. Until
// end is called, it keeps the evidence about this process. The caller must have locked dataDir.
func (r *Record) WatchProcess(dataDir string, shared bool) (previous *Crash, end func(failure error)) {
	const maxRead = 64 << 10
	path := filepath.Join(dataDir, datadir.DiagnosisDir, processName)
	machine := readMachineState(os.DirFS("/"))
	if old, err := os.Open(path); err == nil {
		text, _ := io.ReadAll(io.LimitReader(old, maxRead)) // a part is useful too
		_ = old.Close()
		previous = new(explainCrash(string(text), machine, shared))
		r.crash.Store(previous)
	}
	// Errors cost only the explanation of a crash, and must not prevent the start.
	_ = os.Mkdir(filepath.Dir(path), 0o700)
	dir, err := os.OpenRoot(filepath.Dir(path)) // a later mount can hide the path
	if err != nil {
		return previous, func(error) {}
	}
	if f, err := dir.OpenFile(processName, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600); err == nil {
		fmt.Fprintln(f, machine.oomKills, machine.bootID, machine.cpuSeconds)
		if !shared {
			_ = debug.SetCrashOutput(f, debug.CrashOptions{})
		}
		_ = f.Close()
	}
	return previous, func(failure error) {
		defer dir.Close()
		if !shared {
			_ = debug.SetCrashOutput(nil, debug.CrashOptions{})
		}
		_ = dir.Remove(processName) // the directory may be gone
		if failure != nil {
			_ = dir.WriteFile(processName, []byte(failurePrefix+failure.Error()), 0o600)
		}
	}
}

const (
	memoryAdvice = "give it more memory, and keep memory-limit below the limit of its machine, container or ulimit"
	threadAdvice = "raise its limit of processes (TasksMax, pids.max or ulimit -u)"
)

// explainCrash interprets the content of the file processName.
func explainCrash(text string, now machineState, shared bool) Crash {
	if failure, ok := strings.CutPrefix(text, failurePrefix); ok {
		crash := Crash{Cause: fmt.Sprintf("its previous process failed: %.250s", failure), Next: "remove this cause", Recurs: true}
		if lacksMemory.MatchString(failure) {
			crash.Next = memoryAdvice
		}
		return crash
	}
	header, output, _ := strings.Cut(text, "\n")
	var before machineState
	fields, _ := fmt.Sscan(header, &before.oomKills, &before.bootID, &before.cpuSeconds) // a stored file can have two
	switch {
	case output != "":
		return explainOutput(output)
	case fields < 2 || now.bootID == "":
		return unknownCrash
	case before.bootID != now.bootID:
		return Crash{
			Cause: "its machine rebooted or was replaced without a clean stop",
			Next:  "check the power supply, and the kernel's log of the previous boot",
		}
	case now.oomKills > before.oomKills:
		return Crash{
			Cause: "its previous process ended without a clean stop, and the kernel has killed a process that was out of memory",
			Next:  "if the kernel's log names this member, " + memoryAdvice + "; otherwise find what sends SIGKILL",
		}
	case shared:
		return unknownCrash
	case before.cpuSeconds > 0:
		return Crash{
			Cause: fmt.Sprintf("its previous process was probably killed, and had a limit of %ds of CPU time", before.cpuSeconds),
			Next:  "remove this limit (LimitCPU or ulimit -t); otherwise find what sends SIGKILL",
		}
	}
	return Crash{
		Cause: "its previous process was probably killed: it left no sign of a panic, a reboot or the OOM killer",
		Next:  "find what sends SIGKILL, such as a liveness probe, a watchdog, a stop timeout or a limit of CPU time",
	}
}

// The crash output lacks the message of a fatal error, so the functions on the stack identify it.
var (
	lacksMemory = regexp.MustCompile(`cannot allocate memory|\nruntime\.throw\(.*\n.*\nruntime\.` +
		`(sysMap|sysUsed|persistentalloc|stack(pool)?alloc|newArena|getempty|\(\*(mcache|mheap|pageAlloc)\))`)
	lacksThreads = regexp.MustCompile(`\nruntime\.(newosproc|checkmcount)\(`)
	fatalSignal  = regexp.MustCompile(`^SIG(ABRT|BUS|ILL|QUIT|SEGV|SYS|TRAP)`)
	// With cgo, the runtime calls abort if malloc or pthread_create fails; the stacks show neither.
	// The code SI_TKILL, -6 in 64 or 32 bits, tells abort from the signal of another process.
	ownAbort = regexp.MustCompile(`^SIGABRT.*\nPC=.* sigcode=(18446744073709551610|4294967290)\b`)
)

func explainOutput(output string) Crash {
	switch signal := fatalSignal.FindString(output); {
	case lacksMemory.MatchString(output):
		return Crash{Cause: "its previous process ran out of memory", Next: memoryAdvice, Recurs: true}
	case ownAbort.MatchString(output):
		return Crash{
			Cause: "its previous process aborted, probably because it was out of memory or could not create a thread",
			Next:  memoryAdvice + "; or " + threadAdvice, Recurs: true,
		}
	case signal != "":
		return Crash{
			Cause: "its previous process was ended by " + signal,
			Next:  "find what sends this signal, such as a watchdog; its previous log has the stacks",
		}
	case lacksThreads.MatchString(output):
		return Crash{Cause: "its previous process could not create a thread", Next: threadAdvice, Recurs: true}
	}
	return Crash{
		Cause: "its previous process ended with a panic or a fatal error",
		Next:  "report the end of its previous log as a bug", Recurs: true,
	}
}
