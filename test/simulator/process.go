package simulator

import (
	"errors"
	"fmt"
	"runtime/debug"
	"time"

	"github.com/concord-kv/concord/internal/cluster/transport"
	"github.com/concord-kv/concord/internal/journal"
	"github.com/concord-kv/concord/internal/member/leader/autopilot"
	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/internal/replica/core"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/internal/storage/snapshot"
	"github.com/concord-kv/concord/internal/storage/wal"
	"github.com/concord-kv/concord/kv"
)

// process is a running process of a simulated member. It contains all state that is lost in a
// crash. The work that replica.Replica does in goroutines runs here as simulation events.
type process struct {
	member         *member
	generation     uint64
	file           memberfile.File
	log            *wal.Log
	snapshots      *snapshot.Store
	core           *core.Core
	machine        *machine.Machine
	checkedMachine replica.Machine // machine with checks, and the injected bug
	applier        *core.Applier
	feed           *machine.Feed    // nil without history
	journal        *journal.Journal // nil without history

	nextTick         int64       // on the member's clock; 0 means that no tick is scheduled
	startIndex       uint64      // index of the snapshot that the process has started from
	outputScheduled  bool        // an event that calls processOutput is scheduled
	stopping         bool        // a clean stop has begun
	failure          error       // the error that ends the process
	lastEventualRead kv.Revision // highest revision that an eventual read has returned

	logWriter logWriter
	applyLoop applyLoop
	proposals proposals
	reads     readRequests
	contacts  autopilot.Contacts
}

func (m *member) openStorage() (_ *process, err error) {
	p := &process{member: m, generation: m.generation}
	defer func() {
		if err != nil {
			p.close()
		}
	}()
	if err := m.disk.fs.MkdirAll("wal"); err != nil {
		return nil, err
	}
	o := wal.Options{Synchronous: true, SegmentSize: m.sim.settings.replica.segmentBytes}
	if p.log, err = wal.Open(m.disk.fs, "wal", o); err != nil {
		return nil, fmt.Errorf("open log: %w", err)
	}
	if p.snapshots, err = snapshot.Open(m.disk.fs, "snap", snapshot.Options{ChunkSize: 512}); err != nil {
		return nil, fmt.Errorf("open snapshots: %w", err)
	}
	return p, nil
}

// newProcess restores the state of a member from its disk.
func newProcess(m *member) (*process, error) {
	p, err := m.openStorage()
	if err != nil {
		return nil, err
	}
	p.machine = machine.New(machine.Options{LoadGoroutines: 1})
	p.openJournal()
	p.checkedMachine = m.newCheckedMachine(p)
	if err := p.restoreState(); err != nil {
		p.close()
		return nil, err
	}
	return p, nil
}

// startLoops connects the process to its peers and starts its periodic events.
func (p *process) startLoops() {
	m := p.member
	for _, peer := range m.sim.members {
		if peer != m && peer.running() && m.sim.network.cuts[m.number][peer.number] == cutNone {
			p.step(core.Input{Kind: core.InputPeerUp, Peer: peer.id})
			m.sim.loop.after(m.sim.network.settings.latency, func() {
				generation := peer.generation
				peer.deliver(generation, func() { peer.process.step(core.Input{Kind: core.InputPeerUp, Peer: m.id}) })
			})
		}
	}
	p.tick()
	p.proposeExpiry()
	if m.removed {
		p.watchRemoval()
	}
	if m.sim.settings.autopilot.enabled {
		p.runAutopilot()
		p.publishAddr()
	}
}

func (p *process) tick() {
	p.nextTick = 0
	p.step(core.Input{Kind: core.InputTick, Wall: p.member.wallClock()})
}

// planTick schedules the next tick for the time at which the replica core needs it. It simulates
// what the method runCore of replica.Replica does.
func (p *process) planTick() {
	next := p.core.NextTick(p.nextTick)
	if next == p.nextTick {
		return
	}
	p.nextTick = next
	p.after(time.Duration(float64(next-p.member.clock())/p.member.clockRate), func() {
		if p.nextTick == next { // no other tick was scheduled
			p.tick()
		}
	})
}

func (p *process) after(d time.Duration, fn func()) {
	p.member.sim.loop.after(d, func() { p.member.deliver(p.generation, fn) })
}

// step sends an input to the replica core and schedules processOutput. As in replica.Replica, one
// call of processOutput handles all inputs that arrive shortly after each other.
func (p *process) step(in core.Input) {
	if p.failure != nil {
		return
	}
	in.Now = p.member.clock()
	if bug := p.member.sim.bug(); bug.Input != nil {
		bug.Input(p, &in)
	}
	p.member.sim.trace.add(uint64(p.member.number), uint64(in.Kind), in.Peer, in.Seq, in.Index, uint64(in.Now))
	p.catchPanic(func() { p.core.Step(in) })
	if !p.outputScheduled {
		p.outputScheduled = true
		p.after(p.member.sim.latencyRand.between(0, 20*time.Microsecond), p.processOutput)
	}
}

// catchPanic calls fn. If fn panics, the simulated process ends. The panic is also reported as a
// violation, unless a disk fault was injected.
func (p *process) catchPanic(fn func()) {
	defer func() {
		r := recover()
		if r == nil {
			return
		}
		if v, ok := r.(violation); ok {
			panic(v)
		}
		if d := p.member.disk; !d.powerLost && !d.returnedError && !d.damaged {
			violate("%s panics: %v\n%s", p.member, r, debug.Stack())
		}
		p.failure = fmt.Errorf("panic: %v", r)
	}()
	fn()
}

// processOutput passes the waiting proposals to the member's Raft logic ([core.Core]). It then
// checks and performs the actions that the Core requests, such as sending messages and writing the
// log.
func (p *process) processOutput() {
	p.outputScheduled = false
	p.proposeWaiting()
	var out core.Output
	p.catchPanic(func() { out = p.core.Take() })
	if p.failure != nil {
		return
	}
	p.planTick()
	p.member.checkOutput(&out)
	p.member.state = out.State
	if bug := p.member.sim.bug(); bug.Output != nil {
		bug.Output(p, &out)
	}
	for i := range out.Messages {
		p.send(&out.Messages[i])
	}
	p.write(out.Writes, out.TruncateBefore)
	for i := range out.Tasks {
		p.applyLoop.queue = append(p.applyLoop.queue, &out.Tasks[i])
	}
	p.applyNext()
	for _, a := range out.Responses {
		p.handleResponse(a)
	}
	for _, s := range out.Snapshots {
		p.sendSnapshot(s)
	}
	for _, r := range out.Rejected {
		if errors.Is(r.Err, core.ErrLostEntries) {
			p.endAfterLostEntries(r.Err)
			return
		}
		p.member.sim.logf("%s rejects a message of member %x: %v", p.member, r.From, r.Err)
	}
}

func (p *process) send(m *core.Message) {
	s := p.member.sim
	to := s.memberByID(m.To)
	s.trace.add(m.To, uint64(m.Channel))
	s.trace.addBytes(m.Payload)
	sent := to != nil && !p.rejects(m.To) && s.network.send(route{p.member.number, to.number, int(m.Channel)}, m.Payload)
	if !sent && m.Channel == transport.Append {
		p.after(0, func() { p.step(core.Input{Kind: core.InputUnreachable, Peer: m.To}) })
	}
}

// close releases the resources of the process.
func (p *process) close() {
	p.proposals.failAll()
	if p.applyLoop.releaseSnapshot != nil {
		p.applyLoop.releaseSnapshot()
	}
	if p.log != nil {
		_ = p.log.Close()
	}
	if p.feed != nil {
		p.feed.Discard()
	}
	if p.machine != nil {
		p.machine.Close()
	}
}
