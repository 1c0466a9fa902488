package simulator

import (
	"cmp"
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/concord-kv/concord/test/harness/need"
)

// TestMemoryLimits pauses members during crashes, partitions and membership changes.
func TestMemoryLimits(t *testing.T) {
	need.Long(t)
	t.Parallel()
	others := [][]string{
		{"kill"}, {"power", "power-in-write", "snapshot"}, {"isolate", "one-way", "transfer"}, {"conf-change", "kill"}, {"stop", "split", "stall"},
	}
	first, seeds := *flagStart, cmp.Or(*flagSeeds, 20)
	if *flagSeed != 0 {
		first, seeds = *flagSeed, 1
	}
	resets, skips := 0, 0
	for seed := first; seed < first+uint64(seeds); seed++ {
		o := Options{
			Seed: seed, Members: []int{3, 3, 5}[seed%3], FaultTime: 30 * time.Second, HealthyTime: 30 * time.Second,
			Faults: append([]string{"memory"}, others[seed%uint64(len(others))]...),
		}
		if *flagTrace {
			o.Trace = os.Stderr
		}
		res := Run(o)
		report(t, res, fmt.Sprintf("go test -tags long ./test/simulator -run TestMemoryLimits -sim.seed=%d -sim.trace", seed))
		resets, skips = resets+res.PausedResets, skips+res.PausedSkips
	}
	t.Logf("paused members have replaced their log %d times, and skipped entries of it %d times", resets, skips)
	// A skip is rare, because the log of a paused member does not grow.
	if seeds >= 20 && resets == 0 {
		t.Error("no paused member has returned with a snapshot")
	}
}
