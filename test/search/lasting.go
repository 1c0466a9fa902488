package search

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/concord-kv/concord/kv"
)

// This file lets minorities fail for a long time, and checks the status and the automatic changes
// meanwhile. progress.go checks the requests.

// lastingFailures lists the failures from which failForLong chooses. With each of them, the healthy
// members keep working and can reach each other.
var lastingFailures = []*fault{
	{name: "kill", begin: kill}, {name: "stop", begin: stop}, {name: "pause", begin: pause}, {name: "isolation", begin: isolate},
	{name: "partition", begin: cutOffFromHealthy}, {name: "one-way-links", begin: cutOneWay},
	{name: "small-packets", begin: dropLargePackets}, {name: "hung-backups", begin: hangBackups},
	{name: "hung-disk", begin: hangDisk}, {name: "slow-disk", begin: slowDisk}, {name: "full-disk", begin: fillDisk},
	{name: "slow-disk", begin: slowDiskThatWorks}, {name: "slow-disk", begin: slowDiskThatWorks},
}

// slowLinkFailures lists the failures from which slowDownForLong chooses.
var slowLinkFailures = []*fault{{name: "choked-uplink", begin: chokeUplink}, {name: "slow-zone", begin: narrowLinksToHealthy}}

// slowDiskThatWorks delays each sync by 100 to 400 ms, which is too short for the member to
// consider its disk stalled.
func slowDiskThatWorks(a *action) {
	a.delaySyncs(100*time.Millisecond + upTo(a.rng, 300*time.Millisecond))
}

// cutOffFromHealthy leaves the links within the minority intact.
func cutOffFromHealthy(a *action) { a.separate([]*machine{a.target}, a.healthy()) }

// failForLong injects long failures into minorities. Half of them fail in the same way.
func failForLong(a *action) {
	a.failMinorities(func(a *action) {
		failure, isCommon := pick(a.rng, lastingFailures...), pick(a.rng, false, true)
		for _, m := range a.minority {
			a.failMember(m, failure)
			if !isCommon {
				failure = pick(a.rng, lastingFailures...)
			}
		}
		a.checkWhileFailed()
	})
}

// slowDownForLong gives minorities links that deliver entries, but too slowly.
func slowDownForLong(a *action) {
	a.failMinorities(func(a *action) {
		failure := pick(a.rng, slowLinkFailures...)
		for _, m := range a.minority {
			a.failMember(m, failure)
		}
		a.writeLargeValue()
		a.checkWhileSlow()
	})
}

func (a *action) failMember(m *machine, failure *fault) {
	a.log.Info("FAULT "+failure.name, "member", m.name)
	own := *a
	own.target = m
	failure.begin(&own)
}

// failMinorities calls fail for up to three minorities, one after another. The cluster regains its
// shape in between, but its members remember the earlier failures.
func (a *action) failMinorities(fail func(*action)) {
	a.later(func() {
		a.failMinority(a.target, fail)
		for range pick(a.rng, 0, 1, 1, 2) {
			if a.report.err() != nil {
				return
			}
			voters, err := a.recover()
			if err != nil {
				a.report.fail("between two lasting failures: %w", err)
				return
			}
			if voters < 3 {
				return
			}
			a.failMinority(a.resolve(pick(a.rng, theLeader, theLeader, a.rng.IntN(60))), fail)
		}
	})
}

// failMinority calls fail for a minority that includes target, and waits for the end of the fault.
func (a *action) failMinority(target *machine, fail func(*action)) {
	own := *a
	own.target = target
	own.lasts = 3 * a.scaled(progressLimit)
	own.tasks = new(sync.WaitGroup)
	own.chooseMinority()
	a.report.count(fmt.Sprintf("lasting failure of %d members", len(own.minority)))
	fail(&own)
	own.tasks.Wait()
}

// chooseMinority adds as many voters to the target as may fail with it, or sometimes fewer. It
// first waits until all voters are connected, which the guarantee demands of the majority.
func (a *action) chooseMinority() {
	a.minority = []*machine{a.target}
	var overview kv.Overview
	err := await(a.scaled(progressLimit), func() (err error) {
		overview, err = a.target.overview()
		if h := overview.Health(); err == nil && h.Survives < (h.Voters-1)/2 {
			return errors.New(h.Summary)
		}
		return err
	})
	p := a.target.running()
	if err != nil || p == nil {
		return // one member may fail in any case
	}
	a.voters = votersAmong(a.planned(), &overview)
	lasting := len(a.voters)
	if !a.managed { // the autopilot may be about to demote some
		lasting = min(lasting, cmp.Or(p.node.Load().Settings().Voters, a.initialSize))
	}
	room := max(0, (lasting-1)/2-1)
	further := votersAmong(a.others(), &overview)
	a.rng.Shuffle(len(further), func(i, j int) { further[i], further[j] = further[j], further[i] })
	a.minority = append(a.minority, further[:pick(a.rng, room, room, a.rng.IntN(room+1))]...)
}

// healthy returns the machines that the lasting failure spares.
func (a *action) healthy() []*machine {
	return slices.DeleteFunc(a.others(), func(m *machine) bool { return slices.Contains(a.minority, m) })
}

func votersAmong(machines []*machine, o *kv.Overview) []*machine {
	return slices.DeleteFunc(machines, func(m *machine) bool {
		return !slices.ContainsFunc(o.Members, func(listed kv.MemberOverview) bool { return listed.Name == m.name && !listed.Learner })
	})
}

func (m *machine) overview() (kv.Overview, error) {
	p := m.running()
	if p == nil {
		return kv.Overview{}, errors.New("it does not run")
	}
	ctx, cancel := context.WithTimeout(context.Background(), commandTimeout)
	defer cancel()
	return p.node.Load().Capabilities().ClusterAdmin.Overview(ctx)
}

// checkWhileFailed checks the requests, the status and the tolerance of the healthy members.
func (a *action) checkWhileFailed() {
	if !newProgressCheck(a).run() {
		return
	}
	if overview, ok := a.checkStatus(); ok {
		a.checkTolerance(&overview)
	}
}

// checkWhileSlow checks the requests and the status of the healthy members, and the trials of slow
// leaders. It does not test the tolerance, because writes may then have to wait for a slow link.
func (a *action) checkWhileSlow() {
	check := newProgressCheck(a)
	a.later(check.watchSlowLeaders)
	if check.run() && a.slowLeader().machine == nil {
		a.checkStatus()
	}
}

// checkStatus checks and returns the status of a healthy member that has just completed a write.
func (a *action) checkStatus() (_ kv.Overview, ok bool) {
	asked := pick(a.rng, a.healthy()...)
	overview, err := asked.overview()
	if err != nil {
		a.report.fail("%s has no status: %v", asked.name, err)
		return overview, false
	}
	if err := checkStatusOfWriter(overview.Health()); err != nil {
		a.report.fail("%s %v", asked.name, err)
	}
	return overview, true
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
	voters := votersAmong(a.healthy(), o)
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
