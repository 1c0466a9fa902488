package simulator

import (
	"slices"

	"github.com/concord-kv/concord/internal/replica/core"
)

// This file simulates members at their memory limit. The constants are fake data sizes and memory
// limits, in bytes. The simulator reports them to the replicas, although the real data is far
// smaller.
const (
	smallData, largeData   = 1 << 30, 4 << 30
	smallLimit, largeLimit = 3 << 30, 8 << 30
)

// memoryState is the state of the fault "memory".
type memoryState struct {
	started, dataIsLarge bool
	members              [maxMembers]memberMemory
}

type memberMemory struct {
	small     bool  // the member's memory limit is too low for largeData
	fullUntil int64 // until this time, other allocations of the process use all its memory
	// These are the size of the member's data after its last applied log entry, and the index of
	// that entry.
	size    int64
	applied uint64
}

// faultMemory makes one random change to the simulated memory use: it changes the size of the data
// or the memory limit of a member, or lets other allocations fill the member's memory for some
// time.
func (s *simulation) faultMemory() {
	m := s.faultTarget()
	own := &s.memory.members[m.number]
	switch kind := s.faultRand.IntN(8); {
	case kind == 0 || !s.memory.started:
		own.small = !own.small
		s.memory.dataIsLarge = true
	case kind < 3:
		own.fullUntil = s.loop.now + 4*int64(s.faultDuration())
	case kind < 6 && s.memory.dataIsLarge:
		s.shrinkWhileNeeded()
	default:
		s.memory.dataIsLarge = !s.memory.dataIsLarge
	}
	s.logf("large data: %v; memory of %s: %+v", s.memory.dataIsLarge, m, *own)
	if !s.memory.started {
		s.memory.started = true
		s.measureMemory()
	}
}

// shrinkWhileNeeded kills working followers, so that the quorum depends on voters that are out of
// memory. After a random delay, it ends the memory shortage by shrinking the simulated data.
func (s *simulation) shrinkWhileNeeded() {
	kills := s.settings.members / 2
	for _, m := range s.members {
		if kills > 0 && m.running() && !m.isLeader() && !m.state.Paused {
			kills--
			m.crash(crashKill)
			s.loop.after(5*s.settings.election, m.start)
		}
	}
	s.loop.after(s.faultRand.between(0, 5*s.settings.election), func() { s.memory.dataIsLarge = false })
}

// measureMemory periodically reports a simulated memory measurement to each replica. After the
// faults have ended, the reported data size is below the limit of every member.
func (s *simulation) measureMemory() {
	for _, m := range s.members {
		if !m.running() || m.paused {
			continue
		}
		own := &s.memory.members[m.number]
		if !m.state.Paused || m.state.Applied != own.applied {
			own.size, own.applied = smallData, m.state.Applied
			if s.memory.dataIsLarge && !s.faultsEnded {
				own.size = largeData
			}
		}
		use := core.Memory{Size: own.size, Limit: largeLimit}
		if own.small {
			use.Limit = smallLimit
		}
		if s.faultsEnded || s.loop.now >= own.fullUntil {
			use.Room = use.Limit * 3 / 4
		}
		use.Full, use.Scarce, use.MaxSize = use.Size > use.Room, use.Size > use.Room, use.Room
		m.deliver(m.generation, func() { m.process.step(core.Input{Kind: core.InputMemory, Memory: &use}) })
	}
	s.loop.after(s.settings.election/4, s.measureMemory)
}

// checkPause reports a violation if a member applies entries although it has paused for lack of
// memory. It also counts the snapshots that such a member installs.
func (m *member) checkPause(out *core.Output) {
	if !out.State.Paused {
		return
	}
	for _, t := range out.Tasks {
		if len(t.Entries) > 0 {
			violate("%s is paused, but applies entry %d", m, t.Entries[0].GetIndex())
		}
	}
	for _, w := range out.Writes {
		installs := func(t core.Task) bool { return t.Install.Index != 0 && t.Install.Index == w.Batch.Snapshot.Index }
		if w.Batch.Reset {
			m.sim.stats.pausedResets++
		} else if slices.ContainsFunc(out.Tasks, installs) {
			m.sim.stats.pausedSkips++
		}
	}
}
