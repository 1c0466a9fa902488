package process

import (
	"context"
	"io/fs"
	"math"
	"os"
	"path"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/concord-kv/concord/internal/sys/resources"
	"github.com/concord-kv/concord/internal/sys/wakeup"
)

const (
	// gcPercent is the highest value of GOGC that a member uses; see gcPercentFor. The Go heap is
	// small, because keys and history are stored outside of it. With Go's default of 100, the
	// garbage collector would run many times per second.
	gcPercent = 400
	// heapProfileRate is the number of allocated bytes per sample of the heap profile. With Go's
	// default of 512 KiB, sampling would add 0.4 µs to each put.
	heapProfileRate = 4 << 20
)

// TuneRuntime configures the Go runtime for a process that runs a member. GOGC and
// GODEBUG=memprofilerate=N in the environment take precedence. It must be called before other
// goroutines start.
func TuneRuntime() {
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(gcPercent)
	}
	if !strings.Contains(os.Getenv("GODEBUG"), "memprofilerate=") {
		runtime.MemProfileRate = heapProfileRate
	}
}

const (
	// heapLimitInterval is the time between two updates of Go's heap limit. It shrinks to
	// minHeapLimitInterval as memory runs out.
	heapLimitInterval    = time.Second
	minHeapLimitInterval = 10 * time.Millisecond
	// maxStateGrowth is the fastest expected growth of the stored data, in bytes per second.
	maxStateGrowth = 1 << 30
	// The heap limit changes only in steps of at least 1/heapLimitStep of the memory limit, because
	// each change briefly pauses all goroutines.
	heapLimitStep = 64
)

// AdjustHeapLimit keeps tuning Go's soft memory limit and GOGC until ctx ends. The heap and the
// stored data (stateBytes) should together fit into the given limit. The function pause waits
// between two updates: for the given time, or longer while the data cannot grow.
func AdjustHeapLimit(ctx context.Context, limit int64, stateBytes func() int64, pause func(context.Context, time.Duration)) {
	if limit <= 0 || os.Getenv("GOMEMLIMIT") != "" {
		return
	}
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(-1))
	var adjusting sync.WaitGroup
	defer adjusting.Wait()
	if os.Getenv("GOGC") == "" {
		adjusting.Go(func() { adjustGCPercent(ctx, uint64(min(minGarbage, resources.Budget(limit).Garbage()))) })
	}
	for last := int64(math.MaxInt64); ctx.Err() == nil; {
		state := stateBytes()
		heap := heapLimit(limit, state)
		if change := last - heap; max(change, -change) >= limit/heapLimitStep {
			debug.SetMemoryLimit(heap)
			last = heap
		}
		used, _ := resources.RuntimeMemory()
		pause(ctx, nextHeapLimit(limit+limit/4-state-used))
	}
}

// limitHeapForStart limits the Go heap while a member starts, to leave memory for the stored data.
// Call the returned function when the member has started.
func limitHeapForStart(ctx context.Context, limit int64) (end func()) {
	ctx, cancel := context.WithCancel(ctx)
	var adjusting sync.WaitGroup
	// The size of the data is unknown until the snapshot and the log are read.
	adjusting.Go(func() { AdjustHeapLimit(ctx, limit, resources.Budget(limit).DataAtStart, wakeup.Sleep) })
	return func() {
		cancel()
		adjusting.Wait()
	}
}

// nextHeapLimit returns the delay until the next update of Go's heap limit. The delay shrinks with
// margin, the number of bytes by which the process can grow before it is 25% over its memory limit.
func nextHeapLimit(margin int64) time.Duration {
	return max(time.Duration(min(max(margin, 0), maxStateGrowth))*heapLimitInterval/maxStateGrowth, minHeapLimitInterval)
}

// minGarbage is the number of bytes that can be allocated between two garbage collections. More
// frequent collections would be costly, because each collection shrinks the stacks of idle
// goroutines, which must then grow again. There is less garbage on a small machine, see
// [resources.Budget.Garbage], and if it takes more than maxGarbageSeconds to arise.
const (
	minGarbage        = 30 << 20
	maxGarbageSeconds = 8
)

// gcPercentFor returns the lowest GOGC value that keeps garbage collection cheap. Its arguments
// are, in bytes:
//   - the heap in use
//   - the part of the heap that the collector must scan, which excludes large response buffers
//   - the allocations of the last second
//   - the garbage that a busy process may always have
func gcPercentFor(inUse, scanned, allocated, allowance uint64) int {
	allowance = min(allowance, maxGarbageSeconds*allocated)
	for _, percent := range [...]uint64{25, 50, 100, 150, 200, 250, 300} {
		// Accept this percentage if it allows enough garbage between two collections. The goal is
		// one second's worth of allocations. A collection's cost grows with the scanned bytes, so
		// the goal is clamped to 1 to 2.5 times that size.
		if inUse*percent/100 >= max(min(allocated, scanned*5/2), scanned, allowance) {
			return int(percent)
		}
	}
	return gcPercent
}

// adjustGCPercent updates GOGC after each garbage collection, until ctx ends.
func adjustGCPercent(ctx context.Context, allowance uint64) {
	samples := []metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/gc/scan/total:bytes"}, {Name: "/gc/heap/allocs:bytes"}}
	collected := make(chan struct{}, 1)
	for percent, before, since := 0, uint64(0), time.Now(); ; since = time.Now() {
		runtime.AddCleanup(new(*int), func(c chan struct{}) { c <- struct{}{} }, collected)
		select {
		case <-ctx.Done():
			return
		case <-collected:
		}
		metrics.Read(samples)
		rate := float64(samples[2].Value.Uint64()-before) / max(time.Since(since).Seconds(), 0.001)
		if next := gcPercentFor(samples[0].Value.Uint64(), samples[1].Value.Uint64(), uint64(rate), allowance); next != percent {
			percent = next
			debug.SetGCPercent(percent)
		}
		before = samples[2].Value.Uint64()
	}
}

func heapLimit(limit, state int64) int64 { return max(limit-state, resources.Budget(limit).MinHeap()) }

// AvailableMemory returns the memory in bytes that this process can use: the smallest of the memory
// limits of its cgroup (version 1 or 2), the limits of all parent cgroups, and the memory of the
// machine. It returns 0 if none is known. root is the root of the file system.
func AvailableMemory(root fs.FS) int64 {
	least := int64(math.MaxInt64)
	addLimit := func(name string) {
		text, err := fs.ReadFile(root, name)
		if err != nil {
			return
		}
		// If the cgroup has no memory limit, the file contains a number near 2^63 (cgroup version
		// 1) or "max" (version 2).
		if n, err := strconv.ParseInt(strings.TrimSpace(string(text)), 10, 64); err == nil && n > 0 {
			least = min(least, n)
		}
	}
	// Source: cgroups(7), "/proc/pid/cgroup"; kernel, Documentation/admin-guide/cgroup-v2.rst
	// "Memory Interface Files" and cgroup-v1/memory.rst.
	groups, _ := fs.ReadFile(root, "proc/self/cgroup") // not on all systems
	for line := range strings.Lines(string(groups)) {
		_, rest, _ := strings.Cut(strings.TrimSpace(line), ":")
		controllers, group, ok := strings.Cut(rest, ":")
		if !ok {
			continue
		}
		base, files := "sys/fs/cgroup", []string{"memory.max", "memory.high"}
		if controllers != "" {
			if !strings.Contains(","+controllers+",", ",memory,") {
				continue
			}
			base, files = "sys/fs/cgroup/memory", []string{"memory.limit_in_bytes"}
		}
		// Read the limits of the cgroup and of all its parents. In a container, the cgroup's
		// directory may not exist; the limits are then at the root of the cgroup file system.
		for dir := path.Clean("/" + group); ; dir = path.Dir(dir) {
			for _, file := range files {
				addLimit(path.Join(base, dir, file))
			}
			if dir == "/" {
				break
			}
		}
	}
	if total := systemMemory(root); total > 0 {
		least = min(least, total)
	}
	if least == math.MaxInt64 {
		return 0
	}
	return least
}

// systemMemory returns the memory of the machine in bytes, or 0 if /proc/meminfo does not exist.
func systemMemory(root fs.FS) int64 {
	text, _ := fs.ReadFile(root, "proc/meminfo") // exists on Linux only
	for line := range strings.Lines(string(text)) {
		if fields := strings.Fields(line); len(fields) >= 2 && fields[0] == "MemTotal:" {
			if n, err := strconv.ParseInt(fields[1], 10, 53); err == nil {
				return n << 10
			}
		}
	}
	return 0
}
