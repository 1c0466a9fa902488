package search

import (
	"log/slog"
	"slices"
	"testing"
	"time"
)

func TestSelection(t *testing.T) {
	for _, d := range dimensions {
		if (selection{}).omits(d.name) {
			continue
		}
		for seed := range uint64(20) {
			with, without := drawScenario(seed, selection{with: []string{d.name}}), drawScenario(seed, selection{without: []string{d.name}})
			if !slices.Contains(with.dimensions, d.name) || slices.Contains(without.dimensions, d.name) {
				t.Errorf("seed %d has %v with %s, and %v without it", seed, with.dimensions, d.name, without.dimensions)
			}
		}
	}
	for _, invalid := range [][2]string{{"distanse", ""}, {"", "distanse"}, {"users", "users"}, {"etcd,discovery", ""}} {
		if _, err := parseSelection(invalid[0], invalid[1]); err == nil {
			t.Errorf("the selection %q was accepted", invalid)
		}
	}
}

func TestSecondClusterControl(t *testing.T) {
	checker := newRaftChecker(newReport(slog.New(slog.DiscardHandler)))
	checker.opened("n1", 1)
	checker.opened("n2", 2)
	wantFinding(t, checker.report.err(), "n2 belongs to a second cluster")
}

func TestIdleAccessControl(t *testing.T) {
	withIdleCluster(t, 1, func(t *testing.T, a *action) {
		node := a.target.running().node.Load()
		must(t, a.enableAuth(t.Context(), node))
		must(t, grantAccess(t.Context(), node.Capabilities().Auth, "user"))
		c := &client{workload: newWorkload(a.cluster, 1), rng: a.rng}
		c.checkNoAccess(t.Context(), "user")
		wantFinding(t, a.report.err(), "user still has access")
	})
}

func TestIdleOutsiderControls(t *testing.T) {
	withIdleCluster(t, 2, func(t *testing.T, a *action) {
		wantFinding(t, a.checkConflictIsReported(), "no member reports")
		a.restartWithoutTarget()
		wantFinding(t, a.report.err(), "does not serve after its restart")

		time.Sleep(time.Second)
		clone := a.addMachineWith(machineState{retired: true})
		defer a.target.hold()() // a clone cannot detect a stopped original
		<-a.target.terminate()
		must(t, copyData(a.target.disk, clone.disk))
		a.checkCloneIsRefused(clone)
		wantFinding(t, a.report.err(), "has started beside its original")
	})
}

// The reads of all members together take longer than one request may take.
func TestIdleExpiryCheckWithDistance(t *testing.T) {
	withIdleCluster(t, 5, func(t *testing.T, a *action) {
		for _, from := range a.planned() {
			for _, to := range a.planned() {
				a.addRouteFaults(route{from.addr, to.addr}, routeFaults{delay: 200 * time.Millisecond})
			}
		}
		must(t, a.checkExpired())
	})
}
