package simulator

import (
	"slices"
	"strings"
	"time"

	"github.com/concord-kv/concord/internal/replica/core"
)

// fault is a type of fault and its rate in a run.
type fault struct {
	name     string
	interval time.Duration // mean time between two faults
	inject   func(*simulation)
}

// drawFaults randomly chooses which fault types a run injects, and how often. If names are given,
// it uses exactly those types.
func drawFaults(r random, names []string) []fault {
	kinds := []fault{
		{name: "kill", inject: (*simulation).faultKill},
		{name: "power", inject: (*simulation).faultPower},
		{name: "power-in-write", inject: (*simulation).faultPowerInWrite},
		{name: "blackout", inject: (*simulation).faultPowerAll},
		{name: "pause", inject: (*simulation).faultPause},
		{name: "isolate", inject: (*simulation).faultIsolate},
		{name: "split", inject: (*simulation).faultPartition},
		{name: "one-way", inject: (*simulation).faultOneWay},
		{name: "reset", inject: (*simulation).faultReset},
		{name: "stall", inject: (*simulation).faultStall},
		{name: "disk-error", inject: (*simulation).faultDiskError},
		{name: "disk-full", inject: (*simulation).faultDiskFull},
		{name: "flip", inject: (*simulation).faultFlip},
		{name: "transfer", inject: (*simulation).faultTransfer},
		{name: "snapshot", inject: (*simulation).faultSnapshot},
		{name: "conf-change", inject: (*simulation).faultConfChange},
		{name: "stop", inject: (*simulation).faultStop},
		{name: "delete", inject: (*simulation).faultDelete},
		{name: "old-copy", inject: (*simulation).faultOldCopy},
	}
	if slices.Contains(names, "slow-disk") { // only if requested by name
		kinds = append(kinds, fault{name: "slow-disk", inject: (*simulation).faultSlowDisk})
	}
	if slices.Contains(names, "memory") {
		kinds = append(kinds, fault{name: "memory", inject: (*simulation).faultMemory})
	}
	var out []fault
	for _, f := range kinds {
		f.interval = r.logUniform(500*time.Millisecond, time.Minute)
		if slices.Contains([]string{"blackout", "flip", "delete", "old-copy"}, f.name) {
			// Make cluster-wide power failures and disk damage rarer than other faults.
			f.interval *= 4
		}
		on := r.chance(2.0 / 3)
		if len(names) > 0 {
			on = slices.Contains(names, f.name)
			f.interval = min(f.interval, 5*time.Second)
		}
		if on {
			out = append(out, f)
		}
	}
	return out
}

func describeFaults(faults []fault) string {
	var parts []string
	for _, f := range faults {
		parts = append(parts, f.name+"/"+f.interval.Round(100*time.Millisecond).String())
	}
	return strings.Join(parts, " ")
}

// scheduleFaults injects each type of fault repeatedly at random times, until the phase with faults
// ends.
func (s *simulation) scheduleFaults() {
	for i := range s.faults {
		f := &s.faults[i]
		var next func()
		next = func() {
			if s.faultsEnded {
				return
			}
			f.inject(s)
			s.loop.after(s.faultRand.exponential(f.interval), next)
		}
		s.loop.after(s.faultRand.exponential(f.interval), next)
	}
}

// faultTarget selects the member that a fault affects. With a probability of 50%, it selects the
// leader, because faults of the leader have the largest effect. Otherwise, it selects a random
// member.
func (s *simulation) faultTarget() *member {
	if s.faultRand.chance(0.5) {
		if m := s.leader(); m != nil {
			return m
		}
	}
	return s.members[s.faultRand.IntN(len(s.members))]
}

// faultDuration returns the random duration of a fault. Most are short, but some last for several
// elections.
func (s *simulation) faultDuration() time.Duration {
	return s.faultRand.logUniform(s.settings.election/20, 10*s.settings.election)
}

func (s *simulation) faultKill() {
	if m := s.faultTarget(); m.running() {
		m.crash(crashKill)
		s.restartLater(m)
	}
}

func (s *simulation) faultPower() {
	if m := s.faultTarget(); m.running() {
		m.crash(crashPowerLoss)
		s.restartLater(m)
	}
}

// faultPowerInWrite causes a power failure during one of the next disk operations.
func (s *simulation) faultPowerInWrite() {
	if m := s.faultTarget(); m.running() {
		m.disk.failPowerAfter(1 + s.faultRand.IntN(12))
	}
}

// faultPowerAll causes a power failure of all members.
func (s *simulation) faultPowerAll() {
	for _, m := range s.members {
		if m.running() {
			m.crash(crashPowerLoss)
			s.restartLater(m)
		}
	}
}

func (s *simulation) restartLater(m *member) {
	s.loop.after(s.faultDuration(), func() { m.start() })
}

func (s *simulation) faultPause() {
	m := s.faultTarget()
	if !m.running() || m.paused {
		return
	}
	m.pause()
	generation := m.generation
	s.loop.after(s.faultDuration(), func() {
		if m.generation == generation {
			m.resume()
		}
	})
}

func (s *simulation) cutMode() cutMode { return pick(s.faultRand, cutDrop, cutDelay) }

// faultIsolate disconnects one member from all others.
func (s *simulation) faultIsolate() {
	alone := s.faultTarget()
	s.partition(func(from, to *member) bool { return from == alone || to == alone })
	if alone.isLeader() && s.faultRand.chance(s.settings.crashes.receivedSnapshot) {
		s.compactAfterElection(alone.state.Term, s.loop.now+3*int64(s.settings.election))
	}
}

// faultPartition divides the members into two groups that cannot communicate.
func (s *simulation) faultPartition() {
	var side [maxMembers]bool
	for i := range s.members {
		side[i] = s.faultRand.chance(0.5)
	}
	s.partition(func(from, to *member) bool { return side[from.number] != side[to.number] })
}

// faultOneWay discards the messages that a member sends, or the messages that it receives. This
// affects one other member or all.
func (s *simulation) faultOneWay() {
	m, sends, single := s.faultTarget(), s.faultRand.chance(0.5), s.faultRand.chance(0.5)
	other := s.members[s.faultRand.IntN(len(s.members))]
	s.partition(func(from, to *member) bool {
		if !sends {
			from, to = to, from
		}
		return from == m && (!single || to == other)
	})
}

func (s *simulation) partition(cut func(from, to *member) bool) {
	s.partitionFor(s.faultDuration(), cut)
}

func (s *simulation) partitionFor(duration time.Duration, cut func(from, to *member) bool) {
	mode := s.cutMode()
	var pairs [][2]int
	for _, from := range s.members {
		for _, to := range s.members {
			if from != to && cut(from, to) && s.network.cuts[from.number][to.number] == cutNone {
				s.network.cut(from.number, to.number, mode)
				pairs = append(pairs, [2]int{from.number, to.number})
			}
		}
	}
	s.logf("cut %v", pairs)
	s.loop.after(duration, func() {
		s.logf("heal %v", pairs)
		for _, p := range pairs {
			s.network.heal(p[0], p[1])
		}
	})
}

func (s *simulation) faultReset() {
	a, b := s.faultTarget(), s.members[s.faultRand.IntN(len(s.members))]
	if a != b && a.running() && b.running() {
		s.logf("reset %s-%s", a, b)
		s.network.reset(a.number, b.number)
	}
}

// faultStall delays all writes of a disk for some time.
func (s *simulation) faultStall() {
	m := s.faultTarget()
	m.disk.stalledUntil = max(m.disk.stalledUntil, s.loop.now+int64(s.faultDuration()))
	s.logf("%s: disk stalls until %v", m, time.Duration(m.disk.stalledUntil))
}

// faultSlowDisk makes the leader's disk slow, and checks that the leader then transfers its
// leadership.
func (s *simulation) faultSlowDisk() {
	m := s.leader()
	if m == nil || slices.ContainsFunc(s.members, func(m *member) bool { return m.disk.slowUntil > s.loop.now }) {
		return
	}
	// Keep the disk slow for 40 election timeouts, so that the leader has time to hand over its
	// leadership. It needs several writes to notice the slow disk, and it does not hand over during
	// its first ten election timeouts.
	m.disk.slowUntil = s.loop.now + 40*int64(s.settings.election)
	s.logf("%s: disk is slow until %v", m, time.Duration(m.disk.slowUntil))
	s.loop.after(35*s.settings.election, func() {
		if m.isLeader() && m.disk.slowUntil > s.loop.now {
			violate("%s is still the leader, although its disk has been slow for %v", m, 35*s.settings.election)
		}
	})
}

// faultDiskError makes one of the next disk operations of a member fail. The member must then stop,
// and must not use the data of the failed write.
func (s *simulation) faultDiskError() {
	if m := s.faultTarget(); m.running() {
		m.disk.failAfter(1+s.faultRand.IntN(12), errIO)
	}
}

// faultDiskFull makes a disk full for some time.
func (s *simulation) faultDiskFull() {
	m := s.faultTarget()
	m.disk.fill(s.loop.now + int64(s.faultDuration()))
	s.logf("%s: disk is full until %v", m, time.Duration(m.disk.fullUntil))
	if m.running() {
		m.process.freeDiskSpace()
	}
}

func (s *simulation) faultTransfer() {
	if m := s.leader(); m != nil && !m.paused {
		to := uint64(0)
		if s.faultRand.chance(0.5) {
			to = s.members[s.faultRand.IntN(len(s.members))].id
		}
		s.logf("%s transfers leadership to %x", m, to)
		m.process.step(core.Input{Kind: core.InputTransferLeader, Peer: to})
	}
}

func (s *simulation) faultSnapshot() {
	// Request a snapshot only from a member that has applied at least one entry. Outside of the
	// simulator, Replica.Snapshot enforces the same rule.
	if m := s.faultTarget(); m.running() && !m.paused && m.state.Applied > 0 {
		m.process.step(core.Input{Kind: core.InputTakeSnapshot})
	}
}
