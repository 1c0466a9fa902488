package simulator

import (
	"math"
	"math/rand/v2"
	"time"
)

// random is a stream of random numbers, determined by a seed and a name. Streams with the same seed
// and different names are independent. The workload and the faults use different streams, so a
// change of the workload does not change the faults. Renaming a stream changes its numbers for
// every seed.
type random struct{ *rand.Rand }

func newRandom(seed uint64, stream string) random {
	h := uint64(14695981039346656037)
	for i := range len(stream) {
		h = (h ^ uint64(stream[i])) * 1099511628211
	}
	return random{rand.New(rand.NewPCG(seed, h))}
}

// chance returns true with probability p.
func (c random) chance(p float64) bool { return p > 0 && c.Float64() < p }

// between returns a uniformly distributed duration in [lo, hi).
func (c random) between(lo, hi time.Duration) time.Duration {
	if hi <= lo {
		return lo
	}
	return lo + time.Duration(c.Int64N(int64(hi-lo)))
}

// exponential returns an exponentially distributed duration with mean m. The maximum is 20 times m.
func (c random) exponential(m time.Duration) time.Duration {
	return time.Duration(min(-math.Log(1-c.Float64()), 20) * float64(m))
}

// logUniform returns a duration in [lo, hi) whose logarithm is uniformly distributed. All orders of
// magnitude are equally likely.
func (c random) logUniform(lo, hi time.Duration) time.Duration {
	return time.Duration(float64(lo) * math.Pow(float64(hi)/float64(lo), c.Float64()))
}

func pick[T any](c random, of ...T) T { return of[c.IntN(len(of))] }
