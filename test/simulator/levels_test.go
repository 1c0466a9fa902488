package simulator

import (
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/state/machine"
)

// TestSeedsCoverAllLevels checks that runs start at each feature level, and that each lower level
// is raised.
func TestSeedsCoverAllLevels(t *testing.T) {
	t.Parallel()
	for level := uint32(1); level <= machine.ProgramLevel; level++ {
		covered := false
		for seed := uint64(1); seed <= 100 && !covered; seed++ {
			o := Options{Seed: seed, FaultTime: 2 * time.Second, HealthyTime: 9 * time.Second, Faults: []string{"transfer"}}
			if set := newSimulation(o).settings; set.level != level || set.autopilot.enabled {
				continue // a run with the autopilot is much longer
			}
			res := Run(o)
			if res.Err != nil {
				t.Fatal(res)
			}
			covered = res.FirstLevel == level && (res.LastLevel > level || level == machine.ProgramLevel)
		}
		if !covered {
			t.Errorf("no seed starts at feature level %d, or none raises it", level)
		}
	}
}
