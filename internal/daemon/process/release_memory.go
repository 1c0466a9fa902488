package process

import (
	"context"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"time"
)

const (
	// A process is idle if it allocates less than idleBytes during idleInterval.
	idleInterval = 5 * time.Second
	idleBytes    = 2 << 20
	// After the process has returned unused memory to the OS, it does so again only after it has
	// allocated at least minReleaseBytes.
	minReleaseBytes = 16 << 20
)

// ReleaseIdleMemory returns unused memory to the OS whenever the process becomes idle. Otherwise
// the Go runtime would retain up to five times the size of the live heap; see gcPercent.
func ReleaseIdleMemory(ctx context.Context) {
	tick := time.NewTicker(idleInterval)
	defer tick.Stop()
	samples := []metrics.Sample{{Name: "/gc/heap/allocs:bytes"}, {Name: "/gc/heap/live:bytes"}}
	for idle := (idleDetector{}); ; {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		metrics.Read(samples)
		if idle.loadEnded(samples[0].Value.Uint64(), samples[1].Value.Uint64()) {
			runtime.GC() // a sync.Pool frees its objects in the second collection
			debug.FreeOSMemory()
		}
	}
}

// idleDetector detects when a busy process becomes idle. It watches the counter of allocated bytes.
// atLastCall is the counter's value at the previous check. atLastEnd is its value at the end of the
// last busy period.
type idleDetector struct{ atLastCall, atLastEnd uint64 }

// loadEnded reports whether the process has become idle after allocating a lot of memory.
func (d *idleDetector) loadEnded(allocated, live uint64) bool {
	// The load has ended if the process has allocated little since the last call, but a lot since
	// the previous load ended. The second threshold grows with the live heap, because collecting a
	// large heap is expensive.
	ended := allocated-d.atLastCall < idleBytes && allocated-d.atLastEnd >= max(minReleaseBytes, live)
	d.atLastCall = allocated
	if ended {
		d.atLastEnd = allocated
	}
	return ended
}
