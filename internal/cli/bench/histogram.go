package bench

import (
	"math"
	"math/bits"
	"sync/atomic"
	"time"
)

// precisionBits sets the resolution of the histogram. Each power of two is divided into 2^7 = 128
// buckets. The error of a recorded latency is therefore below 1 %.
const precisionBits = 7

// Histogram counts latencies. Its size does not depend on their number. The zero value is empty,
// and its methods are safe for concurrent use.
type Histogram struct {
	buckets [(64 - precisionBits) << precisionBits]atomic.Int64
}

func bucketOf(d time.Duration) int {
	n := uint64(max(d, 0))
	shift := max(bits.Len64(n)-precisionBits-1, 0)
	return shift<<precisionBits + int(n>>shift)
}

// longestOf returns the longest duration that falls into the given histogram bucket.
func longestOf(bucket int) time.Duration {
	shift := max(bucket>>precisionBits-1, 0)
	return time.Duration(uint64(bucket-shift<<precisionBits+1)<<shift - 1)
}

// Record counts one latency.
func (h *Histogram) Record(d time.Duration) { h.buckets[bucketOf(d)].Add(1) }

// Add adds the latencies of other.
func (h *Histogram) Add(other *Histogram) {
	for i := range h.buckets {
		h.buckets[i].Add(other.buckets[i].Load())
	}
}

// Count returns the number of latencies.
func (h *Histogram) Count() int64 { return h.CountUpTo(math.MaxInt64) }

// CountUpTo returns the number of latencies that are at most d.
func (h *Histogram) CountUpTo(d time.Duration) (n int64) {
	for i := range bucketOf(d) + 1 {
		n += h.buckets[i].Load()
	}
	return n
}

// Quantile returns the q-quantile of the latencies, for example the median for 0.5. It returns 0 if
// h is empty.
func (h *Histogram) Quantile(q float64) time.Duration {
	rank := max(1, int64(math.Ceil(q*float64(h.Count()))))
	for i := range h.buckets {
		rank -= h.buckets[i].Load()
		if rank <= 0 {
			return longestOf(i)
		}
	}
	return 0
}
