package simulator

import (
	"cmp"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/concord-kv/concord/internal/member/leader/autopilot"
	"github.com/concord-kv/concord/test/harness/need"
)

// TestShape checks that the autopilot restores the planned shape after outages, and then comes to
// rest.
func TestShape(t *testing.T) {
	for i := range uint64(cmp.Or(*flagSeeds, 10)) {
		o := Options{Seed: *flagStart + i, Shape: true}
		if *flagTrace {
			o.Trace = os.Stderr
		}
		report(t, Run(o), fmt.Sprintf("go test ./test/simulator -run 'TestShape$' -sim.start=%d -sim.seeds=1 -sim.trace", o.Seed))
	}
}

// TestShapeDetectsBugs checks the check of the shape with autopilots that ignore zones, or never
// come to rest.
func TestShapeDetectsBugs(t *testing.T) {
	need.Long(t)
	for want, bug := range map[string]func(*process, *autopilot.View){
		"has a spare": func(_ *process, v *autopilot.View) {
			for i := range v.Members {
				v.Members[i].Zone = ""
			}
		},
		"again and again": func(_ *process, v *autopilot.View) {
			v.LeaderZone = "other"
			for i := range v.Members {
				if v.Members[i].ID != v.Self {
					v.Members[i].Zone = v.LeaderZone
				}
			}
		},
	} {
		detected := false
		for seed := uint64(1); seed <= 100 && !detected; seed++ {
			err := Run(Options{Seed: seed, Shape: true, FaultTime: 1, Bug: &Bug{AutopilotView: bug}}).Err
			detected = err != nil && strings.Contains(err.Error(), want)
		}
		if !detected {
			t.Errorf("no run reports %q", want)
		}
	}
}
