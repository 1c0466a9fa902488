package search

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/concord-kv/concord/kv"
)

// This file checks the progress, the status and the automatic changes while the failure of one
// member lasts.

// progressLimit is ten default election timeouts; see [settings.scaled].
const progressLimit = 10 * time.Second

// lastingFailures lists the failures from which failForLong chooses. With each of them, all members
// except the target keep working and can reach each other.
var lastingFailures = []*fault{
	{name: "kill", begin: kill}, {name: "stop", begin: stop}, {name: "pause", begin: pause}, {name: "isolation", begin: isolate},
	{name: "one-way-links", begin: cutOneWay}, {name: "small-packets", begin: dropLargePackets},
	{name: "hung-backups", begin: hangBackups}, {name: "choked-uplink", begin: chokeUplink},
	{name: "hung-disk", begin: hangDisk}, {name: "slow-disk", begin: slowDisk}, {name: "full-disk", begin: fillDisk},
	{name: "slow-disk", begin: slowDiskThatWorks}, {name: "slow-disk", begin: slowDiskThatWorks},
}

// slowDiskThatWorks delays each sync by 100 to 400 ms, which is too short for the member to
// consider its disk stalled.
func slowDiskThatWorks(a *action) {
	a.delaySyncs(100*time.Millisecond + upTo(a.rng, 300*time.Millisecond))
}

// failForLong injects a long failure into one member. During the failure, it checks that the other
// members accept writes and report a correct status.
func failForLong(a *action) {
	failure := pick(a.rng, lastingFailures...)
	a.log.Info("FAULT "+failure.name, "member", a.target.name)
	a.lasts = 3 * a.scaled(progressLimit)
	failure.begin(a)
	a.later(a.checkWhileFailed)
}

func (a *action) checkWhileFailed() {
	others, before := a.others(), map[*machine]*process{}
	for _, m := range others {
		before[m] = m.running()
	}
	time.Sleep(a.scaled(progressLimit))
	if err := a.putOnAll(others, "progress", "made"); err != nil {
		a.report.fail("writes have not resumed %v after the failure of %s: %v", a.scaled(progressLimit), a.target.name, err)
		return
	}
	for _, m := range others {
		if m.running() != before[m] {
			a.report.fail("%s has worked, but was ended or removed during the failure of %s", m.name, a.target.name)
			return
		}
	}
	asked := before[pick(a.rng, others...)]
	ctx, cancel := context.WithTimeout(context.Background(), commandTimeout)
	defer cancel()
	overview, err := asked.node.Load().Capabilities().ClusterAdmin.Overview(ctx)
	if err != nil {
		a.report.fail("%s has no status: %v", asked.machine.name, err)
		return
	}
	if err := checkStatusOfWriter(overview.Health()); err != nil {
		a.report.fail("%s %v", asked.machine.name, err)
	}
	a.checkTolerance(&overview)
}

// checkStatusOfWriter returns an error if a member that has just completed a write reports that the
// cluster has no majority.
func checkStatusOfWriter(h kv.Health) error {
	// Fail only if at most half of the voters are reported as up. A status that merely lacks a
	// leader is acceptable, because the leader may be changing.
	if !h.Serving() && h.Up <= h.Voters/2 {
		return fmt.Errorf("can write, but reports %q", h.Summary)
	}
	return nil
}

// checkTolerance kills as many voters as the cluster status says it can lose, and checks that
// writes still succeed.
func (a *action) checkTolerance(o *kv.Overview) {
	health := o.Health()
	if health.Survives < 1 {
		return
	}
	isVoter := func(m *machine) bool {
		return slices.ContainsFunc(o.Members, func(listed kv.MemberOverview) bool { return listed.Name == m.name && !listed.Learner })
	}
	// List the voters that can be killed. a.others omits the member into which the test has already
	// injected a failure.
	voters := slices.DeleteFunc(a.others(), func(m *machine) bool { return !isVoter(m) })
	a.rng.Shuffle(len(voters), func(i, j int) { voters[i], voters[j] = voters[j], voters[i] })
	victims, survivors := voters[:health.Survives], voters[health.Survives:]
	for _, m := range victims {
		a.log.Info("FAULT kill", "member", m.name, "status", health.Summary)
		defer m.hold()()
		a.crash(m, false)
	}
	a.report.count(toleranceTested)
	time.Sleep(a.scaled(progressLimit))
	if err := a.putOnAll(survivors, "progress", "made"); err != nil {
		a.report.fail("the status was %q, but writes have not resumed after the end of %d voters: %v", health.Summary, len(victims), err)
	}
}

// restartOften starts the target more often than a small table of the leader has room for. Each of
// its processes must be able to write.
func restartOften(a *action) {
	a.later(func() {
		for start := range maxMachines + 2 {
			a.crash(a.target, false)
			if err := await(recoveryLimit, func() error { return a.putOnAll([]*machine{a.target}, "restart", "done") }); err != nil {
				a.report.fail("%s cannot write after %d restarts: %v", a.target.name, start+1, err)
				return
			}
		}
	})
}
