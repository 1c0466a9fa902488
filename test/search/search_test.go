package search

import (
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord/internal/sys/bounds"
	"github.com/concord-kv/concord/test/harness/need"
)

var (
	seeds     = flag.Int("search.seeds", defaultSeeds(), "number of scenarios of TestSearch")
	start     = flag.Uint64("search.start", 1, "first seed; 0 means a random one")
	timeLimit = flag.Duration("search.time", 0, "start no scenario after this time; 0 means no limit")
	repeat    = flag.Bool("search.repeat", false, "run only the first seed, until it fails")
	with      = flag.String("search.with", "", "names of dimensions and faults that each scenario uses, with commas")
	without   = flag.String("search.without", "", "names of dimensions, bounds and faults that no scenario uses, with commas")
	reach     = flag.Bool("search.reach", false, "fail if the run does not qualify for the check of its reach")
	threads   = flag.Int("search.threads", 1, "number of threads that run goroutines")
	failures  = flag.Int("search.failures", 1, "end after this number of failed scenarios")
)

// campaignScenarios is the number of scenarios in which each mechanism must run.
const campaignScenarios = 1000

func defaultSeeds() int {
	if need.IsLong {
		return 6
	}
	return 1
}

// run executes a scenario in a new bubble.
func run(t *testing.T, s scenario, dir string) *report {
	t.Helper()
	r, err := execute(s, dir, func(f func()) { synctest.Test(t, func(*testing.T) { f() }) })
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// runSeed keeps the directory with the evidence unless the scenario passes.
func runSeed(t *testing.T, seed uint64, selected selection) *report {
	t.Helper()
	dir, err := os.MkdirTemp("", fmt.Sprintf("concord-search-%d-", seed))
	if err != nil {
		t.Fatal(err)
	}
	fmt.Printf("seed %d runs in %s\n", seed, dir) // a panic of a member would discard the log of the test
	s := drawScenario(seed, selected)
	r := run(t, s, dir)
	if err := r.err(); err != nil {
		omitted := *without
		if !bounds.Variable { // make sets the build tag
			omitted += "," + withSmallBounds
		}
		t.Errorf("seed %d: %v\n%sevidence: %s\nrepeat it until it fails: make campaign SUITE=search-repeat SEED=%d WITH=%s WITHOUT=%s",
			seed, err, s.describeDimensions(), dir, seed, *with, omitted)
		return r
	}
	if err := os.RemoveAll(dir); err != nil {
		t.Error(err)
	}
	return r
}

func TestSeedDeterminesScenario(t *testing.T) {
	var all strings.Builder
	for seed := range uint64(400) {
		first, second := drawScenario(seed, selection{}).String(), drawScenario(seed, selection{}).String()
		if first != second {
			t.Fatalf("two scenarios for one seed:\n%s\n%s", first, second)
		}
		all.WriteString(first)
	}
	for _, f := range allFaults {
		if !strings.Contains(all.String(), "; "+f.name+" (") {
			t.Errorf("no scenario has the fault %s", f.name)
		}
	}
}

// TestSearch is the program behind 'make search'. Without flags it uses fixed seeds, so that a
// change of the product is the likely cause of a new failure.
func TestSearch(t *testing.T) {
	// A bubble waits for each of its goroutines at every step of the time, so a second thread only
	// costs CPU time.
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(*threads))
	defer debug.SetGCPercent(debug.SetGCPercent(400))
	selected, err := parseSelection(*with, *without)
	if err != nil {
		t.Fatal(err)
	}
	seed, began := *start, time.Now()
	if seed == 0 {
		seed = 1 + rand.Uint64N(1e12)
	}
	counts := map[string]int{}
	scenarios, failed := 0, 0
	for scenarios < *seeds && failed < *failures && (*timeLimit == 0 || time.Since(began) < *timeLimit) {
		r := runSeed(t, seed, selected)
		scenarios++
		if r.err() != nil {
			failed++
		}
		for what, n := range r.counts {
			counts[what] += n
		}
		if !*repeat {
			seed++
		}
	}
	for _, what := range slices.Sorted(maps.Keys(counts)) {
		t.Logf("%7d  %s", counts[what], what)
	}
	usesAllFaults := *with == "" && *without == "" && !*repeat
	switch {
	case usesAllFaults && scenarios >= campaignScenarios:
		if err := checkReach(counts); err != nil {
			t.Error(err)
		}
	case *reach:
		t.Errorf("the reach was not checked: it needs %d seeds with all faults; %d scenarios have run", campaignScenarios, scenarios)
	case usesAllFaults:
		t.Logf("the reach of the search is checked only in a run of at least %d scenarios", campaignScenarios)
	}
	if counts["vote"] == 0 {
		t.Error("the checker has seen no vote")
	}
	t.Logf("%d of %d scenarios have failed in %v", failed, scenarios, time.Since(began).Round(time.Second))
}
