package search

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"time"
)

// fault is an event that a test injects into the cluster: a failure, or a command of an operator.
type fault struct {
	name  string
	class class
	// begin starts the fault. It must not block, because it may run on a goroutine of a member. It
	// passes slow work to action.later, and the code that ends the fault to action.undo.
	begin func(*action)
	// only selects the clusters in which the fault can occur; nil means all.
	only func(settings) bool
}

func (f *fault) fits(s settings) bool { return f.only == nil || f.only(s) }

func hasAutopilot(s settings) bool { return !s.managed }
func isManaged(s settings) bool    { return s.managed }
func hasDiscovery(s settings) bool { return s.discovers }

// class is a category of faults. It determines which faults may be combined in one round, because
// some combinations cause more damage than Concord promises to survive.
type class int

const (
	// passing faults destroy nothing that was synced.
	passing class = iota
	// The class "harmless" contains operator commands that do not remove or demote a member, and do
	// not damage data.
	harmless
	// shrinking operations remove a member or its vote.
	shrinking
	// The class "lasting" contains faults that affect a minority for a long time. The test checks
	// the cluster during such a fault, so all other members must keep working.
	lasting
	// destroying is the class of faults that damage the data of one member. They are injected only
	// if there are at least three voters.
	destroying
	// undetectable is the class of faults that silently damage the data of one member. Only the
	// other members can reveal the damage, so they must keep working during the fault.
	undetectable
	// disaster is the class of faults that destroy the disks of a majority of the members; see
	// disaster.go.
	disaster
	// undetectableDisaster is the class of faults in which a majority of the members loses data
	// without noticing. Only the intact members can reveal the loss. To keep them working, the test
	// injects no other fault in the same round.
	undetectableDisaster
)

func (c class) needsThreeVoters() bool { return c >= lasting && c != disaster }

// needsOwnRound reports whether a fault of this class must be the main fault of a test round. Such
// a fault is never injected on top of another one.
func (c class) needsOwnRound() bool { return c >= lasting }

// permits reports whether faults of the class other may be injected in a test round whose main
// fault has the class c.
func (c class) permits(other class) bool {
	switch c {
	case lasting, undetectable, undetectableDisaster:
		return false
	case disaster:
		return other == passing
	case destroying:
		return other <= harmless
	}
	return other <= shrinking
}

var allFaults = []*fault{
	{name: "kill", class: passing, begin: kill},
	{name: "power-failure", class: passing, begin: failPower},
	{name: "blackout", class: passing, begin: blackout},
	{name: "stop", class: passing, begin: stop},
	{name: "isolated-start", class: passing, begin: restartIsolated},
	{name: "pause", class: passing, begin: pause},
	{name: "isolation", class: passing, begin: isolate},
	{name: "partition", class: passing, begin: partition},
	{name: "cut-link", class: passing, begin: cutLink},
	{name: "one-way-links", class: passing, begin: cutOneWay},
	{name: "slow-links", class: passing, begin: slowLinks},
	{name: "narrow-links", class: passing, begin: narrowLinks},
	{name: "small-packets", class: passing, begin: dropLargePackets},
	{name: "client-links", class: passing, begin: disturbClients},
	{name: "slow-disk", class: passing, begin: slowDisk},
	{name: "hung-disk", class: passing, begin: hangDisk},
	{name: "full-disk", class: passing, begin: fillDisk},
	{name: "full-memory", class: passing, begin: fillMemory},
	{name: "snapshot", class: passing, begin: cutLog},
	{name: "lag", class: passing, begin: lag},
	{name: "hung-backups", class: passing, begin: hangBackups},

	{name: "join", class: harmless, begin: join},
	{name: "move-leader", class: harmless, begin: moveLeader},
	{name: "cut-transfer", class: harmless, begin: cutTransfer},
	{name: "compaction", class: harmless, begin: compact},
	{name: "change-voters", class: harmless, begin: changeVoters, only: hasAutopilot},
	{name: "revoke-lease", class: harmless, begin: revokeLease},
	{name: "quota", class: harmless, begin: setQuota},
	{name: "schema", class: harmless, begin: setSchema},
	{name: "missed-changes", class: harmless, begin: missChanges},
	{name: "purge", class: harmless, begin: purge},
	{name: "demote", class: shrinking, begin: demote, only: hasAutopilot},
	{name: "leave", class: shrinking, begin: leave, only: hasAutopilot},
	{name: "remove", class: shrinking, begin: remove},

	{name: "lasting-failure", class: lasting, begin: failForLong},
	{name: "slow-minority", class: lasting, begin: slowDownForLong},
	{name: "restarts", class: lasting, begin: restartOften},
	{name: "clone", class: lasting, begin: cloneMachine},
	{name: "second-claim", class: lasting, begin: claimTwice, only: isManaged},
	{name: "stray-cluster", class: lasting, begin: startStrayCluster, only: hasDiscovery},

	{name: "flipped-bit", class: destroying, begin: flipBit},
	{name: "shortened-file", class: destroying, begin: shortenFile},
	{name: "deleted-file", class: destroying, begin: deleteFile},
	{name: "deleted-directories", class: destroying, begin: deleteDirectories},
	{name: "new-disk", class: destroying, begin: replaceDisk},
	{name: "old-copy", class: undetectable, begin: restoreOldCopy},
	{name: "skipped-command", class: undetectable, begin: skipCommand},

	{name: "recovery", class: disaster, begin: recoverFromOne},
	{name: "restore", class: disaster, begin: restoreBackup},
	{name: "old-copies", class: undetectableDisaster, begin: restoreOldCopies},
}

// action is one execution of a fault.
type action struct {
	*cluster
	target *machine
	rng    *rand.Rand
	lasts  time.Duration
	tasks  *sync.WaitGroup // the round waits for them

	// A lasting failure hits the minority, which includes the target. voters is as at its start.
	minority, voters []*machine
}

// later runs f on its own goroutine.
func (a *action) later(f func()) { a.tasks.Go(f) }

// undo calls f when the fault ends.
func (a *action) undo(f func()) {
	a.later(func() {
		time.Sleep(a.lasts)
		f()
	})
}

func (a *action) others() []*machine {
	return slices.DeleteFunc(a.planned(), func(m *machine) bool { return m == a.target })
}

// momentWindow is how long after the start of a test round a fault can wait for its moment, the
// event that triggers it. If the event has not occurred by then, the fault is skipped.
const momentWindow = faultWindow + 6*time.Second

// runSteps injects the faults of the round r, and returns when all of them have ended.
func (c *cluster) runSteps(r round, voters int) {
	ctx, cancel := context.WithTimeout(context.Background(), momentWindow)
	defer cancel()
	var tasks sync.WaitGroup
	for _, s := range r.steps {
		if s.faults[0].class.needsThreeVoters() && voters < 3 {
			continue
		}
		tasks.Go(func() {
			time.Sleep(s.at)
			for range 1 + s.repeats {
				if !c.triggers.await(ctx, c.resolve(s.target), s.moment, func(m *machine) { c.beginFaults(s, m, &tasks) }) {
					return
				}
			}
		})
	}
	tasks.Wait()
}

func (c *cluster) beginFaults(s step, target *machine, tasks *sync.WaitGroup) {
	for _, f := range s.faults {
		c.log.Info("FAULT "+f.name, "member", target.name, "lasts", f.lasts, "moment", s.moment.event)
		c.report.count("fault " + f.name)
		f.begin(&action{cluster: c, target: target, rng: newRand(f.seed), lasts: f.lasts, tasks: tasks})
	}
	if s.moment.event != "" {
		c.report.count("fault at a " + string(s.moment.event))
	}
}

func kill(a *action) {
	a.undo(a.target.hold())
	a.crash(a.target, false)
}

func failPower(a *action) {
	a.undo(a.target.hold())
	a.crash(a.target, true)
}

// blackout cuts the power of all machines. Each machine restarts after its own random delay.
func blackout(a *action) {
	for _, m := range a.planned() {
		own := *a
		own.target, own.lasts = m, upTo(a.rng, a.lasts)
		failPower(&own)
	}
}

func stop(a *action) {
	a.undo(a.target.hold())
	a.target.terminate()
}

// restartIsolated crashes a member and restarts it while it is disconnected from the others. The
// member must then behave correctly with only the data on its own disk.
func restartIsolated(a *action) {
	crash := *a
	crash.lasts = time.Millisecond
	pick(a.rng, kill, failPower)(&crash)
	a.lasts = max(a.lasts, 7*time.Second) // an unfit voter campaigns late
	isolate(a)
}

// lag disconnects a member while the others compact their Raft logs, so that it needs a snapshot to
// catch up afterwards.
func lag(a *action) {
	a.lasts = 2*time.Second + min(a.lasts, 4*time.Second)
	isolate(a)
	var at moment
	if p := a.target.running(); p != nil && p.leaderTerm.Load() != 0 && pick(a.rng, false, true, true) {
		at = moment{event: newTerm, n: 1} // the snapshot can then overlap the uncommitted entries of the target
	}
	for _, m := range a.others() {
		own := *a
		own.target = m
		own.rng = newRand(a.rng.Uint64())
		a.later(func() {
			ctx, cancel := context.WithTimeout(context.Background(), a.lasts)
			defer cancel()
			if at.event == "" {
				time.Sleep(upTo(own.rng, a.lasts))
			}
			a.triggers.await(ctx, m, at, func(*machine) { cutLog(&own) })
		})
	}
}

// pause simulates SIGSTOP for a member: its Raft loop blocks the next time that it reads the clock,
// and all its network traffic stops.
func pause(a *action) {
	isolate(a)
	for host := range clientHosts {
		a.disturbRoute(route{clientHost(host), a.target.clientAddr}, routeFaults{cuts: 1})
	}
	if p := a.target.running(); p != nil {
		p.pausedUntil.Store(max(p.pausedUntil.Load(), int64(time.Since(a.start)+a.lasts)))
	}
}

func hangDisk(a *action) {
	a.target.update(func(s *machineState) { s.hangs++ })
	a.undo(func() { a.target.update(func(s *machineState) { s.hangs-- }) })
}

// fillMemory makes the target member believe that its heap has reached the memory limit. The fault
// lasts at most 5 s, because such a member runs the real garbage collector every second, which
// slows the test.
func fillMemory(a *action) {
	a.lasts = min(a.lasts, 5*time.Second)
	a.target.heap.Add(memoryLimit)
	a.undo(func() { a.target.heap.Add(-memoryLimit) })
}

func slowDisk(a *action) {
	a.delaySyncs(upTo(a.rng, pick(a.rng, 20*time.Millisecond, 300*time.Millisecond, 5*time.Second)))
}

func (a *action) delaySyncs(delay time.Duration) {
	a.target.update(func(s *machineState) { s.syncDelay += delay })
	a.undo(func() { a.target.update(func(s *machineState) { s.syncDelay -= delay }) })
}

// fillDisk makes the disk of the target member full, by shrinking it to the space that is in use.
func fillDisk(a *action) {
	disk := a.target.disk
	a.target.update(func(s *machineState) {
		s.fillers++
		if s.process != nil {
			s.process.sawFullDisk.Store(true)
		}
		disk.Resize(max(1, disk.Used()))
	})
	a.undo(func() {
		a.target.update(func(s *machineState) {
			s.fillers--
			if s.fillers == 0 {
				disk.Resize(0)
			}
		})
	})
}
