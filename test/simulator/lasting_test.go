package simulator

import (
	"bytes"
	"cmp"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/concord-kv/concord/internal/member/leader/autopilot"
	"github.com/concord-kv/concord/internal/replica/core"
	"github.com/concord-kv/concord/internal/replica/detector"
	"github.com/concord-kv/concord/test/harness/need"
)

// TestLasting checks progress, the status and planned changes during failures that never end.
func TestLasting(t *testing.T) {
	for i := range uint64(cmp.Or(*flagSeeds, 20)) {
		o := Options{Seed: *flagStart + i, Lasting: true}
		if *flagTrace {
			o.Trace = os.Stderr
		}
		report(t, Run(o), fmt.Sprintf("go test ./test/simulator -run 'TestLasting$' -sim.start=%d -sim.seeds=1 -sim.trace", o.Seed))
	}
}

// TestLastingDetectsBugs removes one mechanism at a time.
func TestLastingDetectsBugs(t *testing.T) {
	need.Long(t)
	isAboutHealth := func(m core.Message) bool {
		forwardWithoutTerm := append([]byte{4}, make([]byte, 8)...)
		return bytes.HasPrefix(m.Payload, forwardWithoutTerm)
	}
	silent := &Bug{Output: func(_ *process, out *core.Output) {
		out.Messages = slices.DeleteFunc(out.Messages, isAboutHealth)
	}}
	// Probes that fit into one packet also pass a link that loses large messages.
	smallProbes := &Bug{Output: func(_ *process, out *core.Output) {
		for i, m := range out.Messages {
			if isAboutHealth(m) {
				out.Messages[i].Payload = m.Payload[:min(len(m.Payload), 1200)]
			}
		}
	}}
	blind := &Bug{AutopilotView: func(_ *process, v *autopilot.View) {
		for i := range v.Members {
			v.Members[i].FailedFor, v.Members[i].Departure = 0, detector.Staying
		}
	}}
	for bug, wanted := range map[*Bug][]string{
		silent:      {"progress:", "has changed its leader"},
		smallProbes: {"truth:"},
		blind:       {"no spare replaces", "clean stops:"},
		{replica: replicaBug{uncheckedRemovals: true}}: {"safe changes:"},
	} {
		for seed := uint64(1); seed <= 500 && len(wanted) > 0; seed++ {
			result := Run(Options{Seed: seed, Lasting: true, Bug: bug}).String()
			if i := slices.IndexFunc(wanted, func(want string) bool { return strings.Contains(result, want) }); i >= 0 {
				t.Log(result)
				wanted = slices.Delete(wanted, i, i+1)
			}
		}
		if len(wanted) > 0 {
			t.Errorf("no seed fails with %q", wanted)
		}
	}
}
