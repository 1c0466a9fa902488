package kv

import (
	"math"
	"sync/atomic"
	"time"
)

// A [DurationHistogram] has nine bucket bounds for each doubling of the duration (an octave):
//   - Eight are powers of 2^(1/8) seconds, as in Prometheus ("Native Histograms", schema 3).
//   - One is a round value, such as 1 ms, 2 ms or 4 ms.
const (
	boundsPerOctave = 9
	// The bucket bounds are between 2^firstOctave seconds, about 1 µs, and 2^lastOctave seconds, 64
	// s.
	firstOctave, lastOctave = -20, 6

	// DurationBuckets is the number of buckets of a [DurationHistogram].
	DurationBuckets = (lastOctave-firstOctave)*boundsPerOctave + 2
)

// octaveBounds are the bucket bounds in the interval (1, 2]. The bounds between 2^n and 2^(n+1)
// seconds are these values multiplied by 2^n.
var octaveBounds = [boundsPerOctave]float64{
	1.024,              // 1 ms is 1.024 · 2⁻¹⁰ s
	1.0905077326652577, // 2 to the power of 1/8, and so on
	1.189207115002721,
	1.2968395546510096,
	1.414213562373095,
	1.5422108254079407,
	1.681792830507429,
	1.8340080864093424,
	2,
}

// DurationHistogram counts durations in buckets.
type DurationHistogram struct {
	// Counts contains the number of durations per bucket. Bucket i contains the
	// durations above [DurationBucketBound](i-1), up to and including
	// DurationBucketBound(i). The last bucket has no upper bound.
	Counts [DurationBuckets]uint64
	Sum    time.Duration
}

// DurationBucket returns the index of the bucket that contains d.
func DurationBucket(d time.Duration) int {
	if d <= 0 {
		return 0
	}
	bits := math.Float64bits(float64(d) / 1e9) // Correct rounding: a duration equal to a bound is in the bucket below it.
	octave := int(bits>>52) - 1023
	fraction := math.Float64frombits(bits&(1<<52-1) | 1023<<52)
	switch {
	case octave >= lastOctave && (octave > lastOctave || fraction > 1):
		return DurationBuckets - 1
	case octave < firstOctave:
		return 0
	}
	bucket := (octave-firstOctave)*boundsPerOctave + 1
	if fraction == 1 {
		return bucket - 1
	}
	// Search the histogram's bucket bounds for the duration. A table, indexed by the top four bits
	// of the mantissa, gives a starting point that leaves at most two comparisons.
	at := firstBounds[bits>>48&15]
	for fraction > octaveBounds[at] {
		at++
	}
	return bucket + int(at)
}

// firstBounds is a lookup table that speeds up the search in octaveBounds. firstBounds[i] is the
// lowest index j with octaveBounds[j] >= 1 + i/16.
var firstBounds = [16]uint8{0, 1, 2, 2, 3, 4, 4, 5, 5, 6, 6, 7, 7, 7, 8, 8}

// DurationBucketBound returns the upper bound of bucket i in seconds. For the last
// bucket it is +Inf.
func DurationBucketBound(i int) float64 {
	switch {
	case i <= 0:
		return math.Ldexp(1, firstOctave)
	case i >= DurationBuckets-1:
		return math.Inf(1)
	}
	return math.Ldexp(octaveBounds[(i-1)%boundsPerOctave], firstOctave+(i-1)/boundsPerOctave)
}

// Count returns the number of durations.
func (d *DurationHistogram) Count() (n uint64) {
	for _, c := range d.Counts {
		n += c
	}
	return n
}

// Since subtracts an earlier copy of d from d. The result contains only the durations that were
// recorded after that copy was made.
func (d *DurationHistogram) Since(before *DurationHistogram) DurationHistogram {
	out := DurationHistogram{Sum: d.Sum - before.Sum}
	for i := range d.Counts {
		out.Counts[i] = d.Counts[i] - before.Counts[i]
	}
	return out
}

// Add adds the durations of other to d.
func (d *DurationHistogram) Add(other *DurationHistogram) {
	d.Sum += other.Sum
	for i := range d.Counts {
		d.Counts[i] += other.Counts[i]
	}
}

// Quantile returns the q-quantile, interpolated within a bucket, and 0 if the histogram
// is empty. From 1 µs to 64 s the error is at most 9 %.
func (d *DurationHistogram) Quantile(q float64) time.Duration {
	rank, below, lower := q*float64(d.Count()), 0.0, 0.0
	for i, c := range d.Counts {
		upper := DurationBucketBound(i)
		if c > 0 && below+float64(c) >= rank {
			if i < len(d.Counts)-1 {
				lower += (upper - lower) * (rank - below) / float64(c)
			}
			return time.Duration(math.Round(lower * 1e9))
		}
		below, lower = below+float64(c), upper
	}
	return 0
}

// DurationRecorder records durations for a [DurationHistogram]. It is safe for
// concurrent use. The zero value is empty.
type DurationRecorder struct {
	counts [DurationBuckets]atomic.Uint64
	sum    atomic.Int64
}

// Add records a duration. It costs two atomic additions.
func (c *DurationRecorder) Add(took time.Duration) {
	c.counts[DurationBucket(took)].Add(1)
	c.sum.Add(int64(took))
}

// Load returns the recorded durations.
func (c *DurationRecorder) Load() (d DurationHistogram) {
	for i := range c.counts {
		d.Counts[i] = c.counts[i].Load()
	}
	d.Sum = time.Duration(c.sum.Load())
	return d
}
