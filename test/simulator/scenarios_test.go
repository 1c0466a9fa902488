package simulator

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/need"
)

// fastStorage selects networks and disks that are fast compared with the election timeout.
func fastStorage(set *runSettings) {
	manyLeaderReads(set)
	set.network.slowRate, set.disk.slowRate, set.replica.snapshotBytes = 0, 0, 64<<20
	set.workload.weights[actPut] = 3
}

// TestSlowDisks checks that a leader with a slow disk transfers its leadership, and that this
// causes only one election.
func TestSlowDisks(t *testing.T) {
	need.Long(t)
	for seed := *flagStart; seed < *flagStart+1+uint64(*flagSeeds); seed++ {
		var trace strings.Builder
		res := Run(Options{Seed: seed, Members: 3, FaultTime: 15 * time.Second, HealthyTime: 3 * time.Second, Bug: &Bug{Settings: fastStorage}, Faults: []string{"slow-disk"}, Trace: &trace})
		report(t, res, fmt.Sprintf("go test -tags long ./test/simulator -run TestSlowDisks -sim.start=%d", seed))
		slowDisks := strings.Count(trace.String(), "disk is slow until")
		if slowDisks == 0 || res.Elections > slowDisks+2 {
			t.Errorf("seed %d: %d slow disks of leaders, but %d elections", seed, slowDisks, res.Elections)
		}
	}
}

func leaderReads(set *runSettings) {
	set.replica.readLease = true
	set.workload.readLevels = []kv.ReadLevel{kv.Leader}
}

// manyLeaderReads selects many short leader reads on all members, to detect invalid read leases.
func manyLeaderReads(set *runSettings) {
	leaderReads(set)
	set.election, set.tick = 300*time.Millisecond, 30*time.Millisecond
	set.applyTime, set.network.latency, set.network.queue, set.network.dropRate = 10*time.Microsecond, 100*time.Microsecond, 4096, 0
	set.disk.writeTime, set.replica.messageBytes, set.replica.entryBytes = 100*time.Microsecond, 1<<20, 1<<20
	set.workload.clients, set.workload.pause, set.workload.timeout = 10, 10*time.Millisecond, 300*time.Millisecond
}

// TestLeaderReads checks leader reads during frequent changes of the leader.
func TestLeaderReads(t *testing.T) {
	need.Long(t)
	for seed := *flagStart; seed < *flagStart+1+uint64(*flagSeeds); seed++ {
		res := Run(Options{
			Seed: seed, Members: 3, FaultTime: 5 * time.Second, HealthyTime: 9 * time.Second, Bug: &Bug{Settings: manyLeaderReads},
			Faults: []string{"kill", "isolate", "one-way", "pause", "reset", "transfer"},
		})
		report(t, res, fmt.Sprintf("go test -tags long ./test/simulator -run TestLeaderReads -sim.start=%d", seed))
	}
}
