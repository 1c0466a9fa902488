package simulator

import (
	"cmp"
	"flag"
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/concord-kv/concord/test/harness/need"
)

var (
	flagSeeds = flag.Int("sim.seeds", 0, "number of seeds to run; 0 means the default of each test")
	flagStart = flag.Uint64("sim.start", 1, "first seed")
	flagTime  = flag.Duration("sim.time", 24*time.Hour, "time after which no new seed starts")
	flagSeed  = flag.Uint64("sim.seed", 0, "run only this seed")
	flagNodes = flag.Int("sim.nodes", 0, "number of initial members; 0 lets the seed select it")
	flagTrace = flag.Bool("sim.trace", false, "with -sim.seed: write all events to stderr")
)

// TestSeeds simulates one cluster per seed, for one minute of virtual time each.
func TestSeeds(t *testing.T) {
	if *flagSeed != 0 {
		o := Options{Seed: *flagSeed, Members: *flagNodes}
		if *flagTrace {
			o.Trace = os.Stderr
		}
		report(t, Run(o), replay(o.Seed))
		return
	}
	began := time.Now()
	virtual := time.Duration(0)
	seeds := 0
	for ; seeds < cmp.Or(*flagSeeds, 1) && time.Since(began) < *flagTime; seeds++ {
		res := Run(Options{Seed: *flagStart + uint64(seeds), Members: *flagNodes})
		virtual += res.Virtual
		report(t, res, replay(res.Seed))
	}
	t.Logf("%d seeds, %v simulated in %v: %.0f × real time", seeds, virtual, time.Since(began).Round(time.Millisecond),
		virtual.Seconds()/time.Since(began).Seconds())
}

// report fails the test after a violation. command repeats the run.
func report(t *testing.T, res Result, command string) {
	t.Helper()
	if res.Err != nil {
		t.Errorf("%v\n%s\nreplay: %s", res, res.Settings, command)
	} else if testing.Verbose() {
		t.Log(res, res.Stats)
	}
}

func replay(seed uint64) string {
	s := fmt.Sprintf("go test ./test/simulator -run TestSeeds -sim.seed=%d -sim.trace", seed)
	if *flagNodes != 0 {
		s += fmt.Sprintf(" -sim.nodes=%d", *flagNodes)
	}
	return s
}

// TestDeterminism checks that a seed always gives the same events.
func TestDeterminism(t *testing.T) {
	need.Long(t)
	hashes := map[uint64]uint64{}
	for seed := uint64(1); seed <= 2; seed++ {
		o := Options{Seed: seed, FaultTime: 5 * time.Second, HealthyTime: 9 * time.Second}
		first, second := Run(o), Run(o)
		if first.Hash != second.Hash || first.Events != second.Events {
			t.Errorf("seed %d: the second run has different events\n%v\n%v", seed, first, second)
		}
		if other, ok := hashes[first.Hash]; ok {
			t.Errorf("seeds %d and %d have the same hash %x", other, seed, first.Hash)
		}
		hashes[first.Hash] = seed
	}
}
