package search

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"time"
)

// fault is something that goes wrong, or an action of the operator.
type fault struct {
	name  string
	class class
	// begin must not block, because a goroutine of the member can call it. It uses action.later and action.undo for the rest.
	begin func(*action)
}

// class tells which faults can happen in the same round without breaking the conditions of the guarantees.
type class int

const (
	// passing faults destroy nothing that was synced.
	passing class = iota
	// harmless operations reduce neither the data nor the members.
	harmless
	// shrinking operations remove a member or its vote.
	shrinking
	// lasting faults are checked while they last, so all other members must work.
	lasting
	// destroying faults damage the data of one member. They need three voters.
	destroying
	// undetectable faults destroy data in a way that only the other members reveal, so these members must work.
	undetectable
	// disasters lose the disks of a majority; see disaster.go.
	disaster
	// undetectableDisaster is a disaster that needs working members, like an undetectable fault.
	undetectableDisaster
)

func (c class) needsThreeVoters() bool { return c >= lasting && c != disaster }

// needsOwnRound reports whether faults of this class are never the companions of another fault.
func (c class) needsOwnRound() bool { return c >= lasting }

// permits reports whether a round whose main fault has the class c can also have faults of the class other.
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
	{name: "compaction", class: harmless, begin: compact},
	{name: "raise-level", class: harmless, begin: raiseLevel},
	{name: "change-voters", class: harmless, begin: changeVoters},
	{name: "revoke-lease", class: harmless, begin: revokeLease},
	{name: "quota", class: harmless, begin: setQuota},
	{name: "schema", class: harmless, begin: setSchema},
	{name: "missed-changes", class: harmless, begin: missChanges},
	{name: "purge", class: harmless, begin: purge},
	{name: "demote", class: shrinking, begin: demote},
	{name: "leave", class: shrinking, begin: leave},
	{name: "remove", class: shrinking, begin: remove},

	{name: "lasting-failure", class: lasting, begin: failForLong},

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

// momentWindow is the time from the start of a round after which no step waits for its moment any more.
const momentWindow = faultWindow + 6*time.Second

// runSteps returns when all faults of a round have ended.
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

// blackout is a power failure of all machines. They return at different times.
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

// restartIsolated crashes a member and starts it again. It has to act on its own disk, because no member can correct it.
func restartIsolated(a *action) {
	crash := *a
	crash.lasts = time.Millisecond
	pick(a.rng, kill, failPower)(&crash)
	a.lasts = max(a.lasts, 7*time.Second) // an unfit voter campaigns late
	isolate(a)
}

// lag isolates a member while the others cut their logs, so that it needs a snapshot afterwards.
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

// pause suspends a process like SIGSTOP: its replica stands still at its next look at the clock, and no data moves.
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

// fillMemory lets the heap of the target reach the memory limit. A full member collects the real garbage every second, so
// this fault is short.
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

// fillDisk leaves only the space that the member already uses.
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
