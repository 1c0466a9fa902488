package replica

import (
	"time"
)

const (
	// maxYields is how often the loop yields for one batch.
	maxYields = 8
	// A yield that lasts longer than slowYield shows that many goroutines wait for the CPU.
	slowYield = 20 * time.Millisecond
	// After a slow yield, the loop does not yield for restFactor times its duration, and for
	// at most maxRest, because a suspended process sees a very slow one.
	restFactor = 20
	maxRest    = 30 * time.Second
)

// yielder lets other goroutines run before the Raft loop continues, which makes batches larger.
// A yield puts the loop behind all goroutines that can run. On an overloaded member, a few yields
// would delay the heartbeats beyond the election timeout, so the yielder omits them there.
type yielder struct {
	gosched func()    // runtime.Gosched, except in tests
	resume  time.Time // of the yields
}

// yield lets other goroutines run, unless that was slow a short time ago.
func (y *yielder) yield() {
	began := time.Now()
	if began.Before(y.resume) {
		return
	}
	y.gosched()
	if took := time.Since(began); took > slowYield {
		y.resume = time.Now().Add(min(restFactor*took, maxRest))
	}
}

// yieldWhileGrowing yields until count() stops changing. n is the initial count.
func (y *yielder) yieldWhileGrowing(n int, count func() int) {
	for range maxYields {
		y.yield()
		before := n
		n = count()
		if n == before {
			return
		}
	}
}
