package resources

import (
	"runtime"
	"runtime/metrics"
)

// RuntimeMemory returns the bytes that the Go runtime counts towards its soft memory limit, and
// this limit.
func RuntimeMemory() (used, limit int64) {
	samples := []metrics.Sample{
		{Name: "/memory/classes/total:bytes"}, {Name: "/memory/classes/heap/released:bytes"}, {Name: "/gc/gomemlimit:bytes"},
	}
	metrics.Read(samples)
	return int64(samples[0].Value.Uint64() - samples[1].Value.Uint64()), int64(samples[2].Value.Uint64())
}

// MakeRoomFor collects garbage if an allocation of this size could exceed Go's soft memory limit.
// The runtime would allocate first, so that the garbage of earlier work would add to it.
func MakeRoomFor(bytes int64) {
	used, limit := RuntimeMemory()
	if bytes > 0 && used+bytes > limit {
		runtime.GC()
	}
}
