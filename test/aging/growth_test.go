package aging

import (
	"errors"
	"fmt"
	"maps"
	"math"
	"path"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
)

// profileRate is the mean number of allocated bytes between two samples of the heap profile.
const profileRate = 64 << 10

// quantity is a measurement that must become flat.
type quantity struct {
	name string
	// slack is the growth that is permitted in addition to a quarter.
	slack int64
	// isExact means that only slack is permitted.
	isExact bool
	// isWork means that the value counts work since the start, so that its increase must be flat.
	// Such work must also never cease.
	isWork bool
}

// sample contains the sums over all voters at one moment.
type sample map[quantity]int64

const heapPrefix = "KiB of heap in "

func (s sample) String() string {
	var parts []string
	var heap int64
	for q, value := range s {
		if strings.HasPrefix(q.name, heapPrefix) {
			heap += value
		} else if !q.isWork {
			parts = append(parts, fmt.Sprint(q.name, " ", value))
		}
	}
	slices.Sort(parts)
	return fmt.Sprintf("KiB of heap %d, %s", heap, strings.Join(parts, ", "))
}

func (c *cluster) measure() sample {
	synctest.Wait()
	var memory runtime.MemStats
	runtime.ReadMemStats(&memory)
	s := sample{
		{name: "goroutines", slack: 20, isExact: true}: int64(runtime.NumGoroutine()),
		{name: "allocations", isWork: true}:            int64(memory.Mallocs),
		{name: "backup requests", isWork: true}:        c.store.requests.Load(),
	}
	for _, m := range c.voters {
		status, figures := m.Status(), m.Figures()
		s[quantity{name: "KiB of state", slack: 6 << 10}] += status.MemoryBytes >> 10
		s[quantity{name: "keys"}] += status.Keys
		s[quantity{name: "leases", slack: 3}] += figures.Leases.Live
		s[quantity{name: "watches"}] += figures.Watches.Open
		s[quantity{name: "log entries", isWork: true}] += int64(status.Applied)
		s[quantity{name: "disk calls", isWork: true}] += m.diskCalls.Load()
		s[quantity{name: "reads of snapshots", isWork: true, slack: math.MaxInt32}] += m.snapshotReads.Load()
	}
	for pkg, bytes := range heapByPackage() {
		s[quantity{name: heapPrefix + pkg, slack: c.heapSlack(pkg) >> 10}] = bytes >> 10
	}
	return s
}

// heapSlack returns the bytes by which the heap of a package may grow. Each voter remembers 100,000
// clients, so with one visitor per minute, that table is full only after 69 days.
func (c *cluster) heapSlack(pkg string) int64 {
	const noise, clientBytes = 1 << 20, 200
	if pkg != "machine" {
		return noise
	}
	visitorsPerThird := *hours * 60 / 3
	return noise + int64(visitorsPerThird*len(c.voters)*clientBytes)
}

// heapByPackage estimates the live heap of each package of the product. It omits the simulated
// disks, network and backup destination, which share the heap with the members.
func heapByPackage() map[string]int64 {
	runtime.GC()
	runtime.GC() // empties the pools
	n, _ := runtime.MemProfile(nil, false)
	records := make([]runtime.MemProfileRecord, 2*n)
	n, _ = runtime.MemProfile(records, false)
	bytes := map[string]int64{}
	for _, r := range records[:n] {
		size := float64(r.InUseBytes()) / float64(r.InUseObjects())
		sampledShare := 1 - math.Exp(-size/profileRate)
		bytes[allocatingPackage(r.Stack())] += int64(float64(r.InUseBytes()) / sampledShare)
	}
	maps.DeleteFunc(bytes, func(pkg string, _ int64) bool { return slices.Contains([]string{"vfs", "memnet", "aging"}, pkg) })
	return bytes
}

// allocatingPackage returns the innermost package of this module in a stack.
func allocatingPackage(stack []uintptr) string {
	frames := runtime.CallersFrames(stack)
	for {
		frame, more := frames.Next()
		if strings.HasPrefix(frame.Function, "github.com/concord-kv/") {
			return path.Base(path.Dir(frame.File))
		}
		if !more {
			return "libraries"
		}
	}
}

// checkGrowth compares the last third of the samples with the third before it. Steady growth from
// zero makes their ratio at least 1.5. Many values rise and fall in a cycle of the given number of
// samples, so each third contains whole cycles.
func checkGrowth(samples []sample, cycle int) error {
	n := len(samples) / 3 / cycle * cycle
	if n == 0 {
		return errors.New("the scenario must last three intervals of full backups")
	}
	last := len(samples) - 1
	var errs []error
	for q := range samples[last] {
		earlier, later := q.level(samples[last-2*n:last-n+1]), q.level(samples[last-n:])
		limit := earlier + q.slack
		if !q.isExact {
			limit += earlier / 4
		}
		if later > limit {
			errs = append(errs, fmt.Errorf("%s: grew from %d to %d", q.name, earlier, later))
		}
		if q.isWork && later == 0 {
			errs = append(errs, fmt.Errorf("%s: ceased", q.name))
		}
	}
	return errors.Join(errs...)
}

// level returns the peak of q after the first sample, or the work since that sample.
func (q quantity) level(samples []sample) (peak int64) {
	if q.isWork {
		return samples[len(samples)-1][q] - samples[0][q]
	}
	for _, s := range samples[1:] {
		peak = max(peak, s[q])
	}
	return peak
}

func TestGrowthChecker(t *testing.T) {
	const cycle = 6
	for name, c := range map[string]struct {
		value        func(i int64) int64
		isWork, flat bool
	}{
		"fills once":      {value: func(i int64) int64 { return min(i, cycle) }, flat: true},
		"rises and falls": {value: func(i int64) int64 { return i % cycle }, flat: true},
		"leaks":           {value: func(i int64) int64 { return i }},
		"steady work":     {value: func(i int64) int64 { return i }, isWork: true, flat: true},
		"growing work":    {value: func(i int64) int64 { return i * i }, isWork: true},
		"ceasing work":    {value: func(i int64) int64 { return min(i, cycle) }, isWork: true},
	} {
		var samples []sample
		for i := range int64(3 * cycle) {
			samples = append(samples, sample{{name: name, isWork: c.isWork}: c.value(i)})
		}
		if err := checkGrowth(samples, cycle); (err == nil) != c.flat {
			t.Errorf("%s: got the error %v, want none: %t", name, err, c.flat)
		}
	}
}
