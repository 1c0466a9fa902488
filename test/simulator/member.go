package simulator

import (
	"fmt"

	"github.com/concord-kv/concord/internal/replica/core"
)

// member is a member of the cluster. Its disk and its ID survive a crash; its process does not.
type member struct {
	sim        *simulation
	number     int    // index in simulation.members and address in the network
	id         uint64 // member ID
	disk       *disk
	clockRate  float64 // speed of its clock, relative to virtual time
	clockStart int64   // its clock at the start of the run, in nanoseconds

	generation    uint64 // incremented when a process starts or ends; events of earlier processes are discarded
	process       *process
	paused        bool
	failed        bool // has a failure that lasts
	announcedStop bool // has announced a clean stop; the leader can remember this after a restart
	deferred      []func()

	retired      bool     // must never run with its ID again, because it has lost data or has ended after its removal
	abandoned    bool     // the simulator never starts it again
	refusals     int      // number of starts that it has refused
	removed      bool     // a member has applied its removal
	knowsRemoval bool     // a peer has confirmed its removal
	oldCopy      *oldCopy // nil unless its disk has returned to an earlier state

	// state is the last state that the running process has published.
	state       core.State
	expectedLog expectedLog

	// mayLackRecords is true if the member's history journal is allowed to have gaps, because the
	// member has received a snapshot, or a write to the journal has failed.
	mayLackRecords bool

	formerName string // name of the member that this member replaces after data loss, or empty
	contacts   contactTimes
	place      place
}

// String returns the name of the member in traces.
func (m *member) String() string { return fmt.Sprintf("n%d", m.number+1) }

func (m *member) running() bool { return m.process != nil }

func (m *member) isLeader() bool { return m.process != nil && m.state.Role == core.Leader }

// clock returns the member's monotonic clock in nanoseconds.
func (m *member) clock() int64 { return m.clockStart + int64(float64(m.sim.loop.now)*m.clockRate) }

// deliver runs fn in the member's process with the given generation number. If that process has
// ended, fn is discarded. If the process is paused, fn runs when the process resumes.
func (m *member) deliver(generation uint64, fn func()) {
	switch {
	case m.generation != generation || m.process == nil:
	case m.paused:
		m.deferred = append(m.deferred, func() { m.deliver(generation, fn) })
	default:
		fn()
		m.stopIfFailed()
	}
}

// stopIfFailed ends the simulated process if its power has failed, or if it has had a fatal error.
func (m *member) stopIfFailed() {
	switch p := m.process; {
	case p == nil:
	case m.disk.powerLost:
		m.crash(crashPowerLoss)
		m.sim.restartLater(m)
	case p.failure != nil:
		if d := m.disk; !d.returnedError && !d.damaged {
			violate("%s failed without a disk error: %v", m, p.failure)
		}
		m.sim.logf("%s ends: %v", m, p.failure)
		m.sim.stats.failedProcesses++
		m.crash(crashKill)
		m.sim.restartLater(m)
	}
}

// crashKind is the way in which a process ends.
type crashKind uint8

const (
	crashKill      crashKind = iota // the operating system continues: no written data is lost
	crashPowerLoss                  // data without a sync is lost completely or partially
)

// crash ends the process immediately.
func (m *member) crash(kind crashKind) {
	m.sim.logf("%s crashes (%s)", m, [...]string{"killed", "power"}[kind])
	m.sim.trace.add(uint64(m.number), 0xdead, uint64(kind))
	p := m.process
	if kind == crashPowerLoss && p.logWriter.busy && !m.disk.powerLost && m.sim.faultRand.chance(0.5) {
		m.disk.failPowerAfter(1 + m.sim.faultRand.IntN(4))
		_ = p.appendLog() // executes a part of the current write
	}
	m.process, m.deferred, m.paused = nil, nil, false
	m.state = core.State{}
	m.generation++
	m.disk.crash(kind, m.sim.faultRand)
	p.close() // after the crash, so that the log cannot record a clean stop
	m.sim.network.closeAll(m.number, kind == crashKill)
}

// pause stops the process, like SIGSTOP. The events of the process wait until resume is called.
func (m *member) pause() {
	m.sim.logf("%s pauses", m)
	m.paused = true
}

// resume continues a paused process and runs the events that have waited.
func (m *member) resume() {
	if !m.paused {
		return
	}
	m.sim.logf("%s resumes", m)
	m.paused = false
	backlog := m.deferred
	m.deferred = nil
	for _, fn := range backlog {
		fn()
	}
}
