package memlimit

import (
	"runtime/metrics"
	"slices"
	"sync"
	"time"
)

// Heap measures how much memory the Go runtime needs permanently. Each garbage collection gives one
// measurement, and Heap uses the lowest one of the last heapWindow. This excludes memory that is
// used only briefly, for example by one large request. All methods are safe for concurrent use.
type Heap struct {
	mu      sync.Mutex
	cycle   uint64       // number of the last garbage collection
	samples []heapSample // from the oldest to the newest, at least one
}

// heapSample is the size of the live objects after one garbage collection. It excludes the memory
// that running requests use temporarily.
type heapSample struct {
	at    time.Time
	bytes int64
}

const heapWindow = 3 * time.Second

// Needed returns how many bytes the process needs for live Go objects, stacks and the Go runtime.
//
// It subtracts the bytes that running requests have reserved, which temporary() must return. That
// callback is slow, so it runs at most once per garbage collection.
func (h *Heap) Needed(now time.Time, temporary func() int64) int64 {
	s := []metrics.Sample{
		{Name: "/gc/heap/live:bytes"}, {Name: "/memory/classes/heap/objects:bytes"},
		{Name: "/memory/classes/total:bytes"}, {Name: "/memory/classes/heap/free:bytes"},
		{Name: "/memory/classes/heap/unused:bytes"}, {Name: "/memory/classes/heap/released:bytes"},
		{Name: "/gc/cycles/total:gc-cycles"},
	}
	metrics.Read(s)
	value := func(i int) int64 { return int64(s[i].Value.Uint64()) }
	live := value(0)
	objects := value(1)
	if live == 0 { // before the first collection
		live = objects
	}
	permanent := func() int64 {
		// Subtract the memory that running requests have reserved.
		if n := len(h.samples); n > 0 {
			// Do not let the subtraction take the result below the previous sample. temporary() is
			// the memory that requests have reserved, which can be more than they really use.
			return max(live-temporary(), min(live, h.samples[n-1].bytes))
		}
		return max(live-temporary(), 0)
	}
	total := value(2)
	idle := value(3) + value(4) + value(5) // the free, unused and released parts of the heap
	cycle := uint64(value(6))
	outsideHeap := total - objects - idle
	return h.lowest(now, cycle, permanent) + outsideHeap
}

// lowest returns the smallest recently measured heap size. If a garbage collection has run since
// the last call, lowest first gets a new measurement from the callback. The callback runs while mu
// is held.
func (h *Heap) lowest(now time.Time, cycle uint64, bytes func() int64) int64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	if cycle != h.cycle || len(h.samples) == 0 {
		h.cycle = cycle
		h.samples = append(h.samples, heapSample{at: now, bytes: bytes()})
	}
	for len(h.samples) > 1 && now.Sub(h.samples[0].at) > heapWindow {
		h.samples = h.samples[1:]
	}
	return slices.MinFunc(h.samples, func(a, b heapSample) int { return int(a.bytes - b.bytes) }).bytes
}
