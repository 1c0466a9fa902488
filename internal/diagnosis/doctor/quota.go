package doctor

import (
	"io/fs"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/concord-kv/concord/internal/diagnosis/kinds"
)

// cpuQuota counts the scheduling periods in which a cgroup has run, and those in which its CPU
// limit has stopped it.
type cpuQuota struct{ periods, throttled int64 }

// readQuota returns the counters of this process's cgroup, or of its nearest parent with a limit.
// They are 0 without a limit. Source: the kernel's Documentation/scheduler/sched-bwc.rst.
func readQuota(root fs.FS) cpuQuota {
	groups, _ := fs.ReadFile(root, "proc/self/cgroup") // only on Linux
	for line := range strings.Lines(string(groups)) {
		_, rest, _ := strings.Cut(strings.TrimSpace(line), ":")
		controllers, group, _ := strings.Cut(rest, ":") // version 2 names no controllers
		if controllers != "" && !slices.Contains(strings.Split(controllers, ","), "cpu") {
			continue
		}
		for dir := path.Clean("/" + group); ; dir = path.Dir(dir) {
			text, _ := fs.ReadFile(root, path.Join("sys/fs/cgroup", controllers, dir, "cpu.stat")) // a container has only the root
			if periods := counterIn(string(text), "nr_periods"); periods > 0 {
				return cpuQuota{periods: periods, throttled: counterIn(string(text), "nr_throttled")}
			}
			if dir == "/" {
				break
			}
		}
	}
	return cpuQuota{}
}

func counterIn(text, name string) int64 {
	_, rest, _ := strings.Cut(text, name+" ")
	value, _, _ := strings.Cut(rest, "\n")
	n, _ := strconv.ParseInt(value, 10, 64) // 0 if it is missing
	return n
}

// checkQuota reports a CPU limit that keeps stopping the process. Timers miss it if each stop is
// short.
func (e *ownExamination) checkQuota(latest cpuQuota) {
	const window, minPeriods, minPercent = 10 * time.Second, 10, 50
	if latest.periods == 0 { // a failed read is no base for a difference
		e.quotas = nil
		return
	}
	e.quotas = appendBounded(e.quotas, 1+int(window/interval), latest)
	periods := latest.periods - e.quotas[0].periods
	percent := 100 * (latest.throttled - e.quotas[0].throttled) / max(1, periods)
	if periods >= minPeriods && percent >= minPercent {
		e.add(kinds.CPU, e.host.Name, "raise the CPU limit of its container or service, or lower the load",
			"%s lacks CPU time: its CPU limit throttles it in %d %% of the scheduling periods", e.host.Name, percent)
	}
}
