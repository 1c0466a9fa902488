package resources

import "runtime/metrics"

// RuntimeMemory returns the bytes that the Go runtime counts towards its soft memory limit, and
// this limit.
func RuntimeMemory() (used, limit int64) {
	samples := []metrics.Sample{
		{Name: "/memory/classes/total:bytes"}, {Name: "/memory/classes/heap/released:bytes"}, {Name: "/gc/gomemlimit:bytes"},
	}
	metrics.Read(samples)
	return int64(samples[0].Value.Uint64() - samples[1].Value.Uint64()), int64(samples[2].Value.Uint64())
}
