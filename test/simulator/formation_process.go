package simulator

import (
	"errors"
	"fmt"
	"time"

	"github.com/concord-kv/concord/internal/cluster/bootstrap"
)

// formationProcess is a process that bootstraps or joins a cluster, with its disk. It executes the
// output of bootstrap.Machine as events in virtual time.
type formationProcess struct {
	sim    *formation
	number int
	name   string
	addr   string
	// settings contains the settings of the last start.
	settings bootstrap.Settings

	// The field record is the bootstrap state on disk. previousRecord is the version before it,
	// which an injected bug can restore.
	record, previousRecord bootstrap.Record
	// The field saving is the bootstrap state that is being written to disk.
	saving *bootstrap.Record

	started    bool
	generation int // incremented when a process ends
	memory     *processMemory
}

// processMemory is the in-memory state of a simulated process. It is lost in a crash.
type processMemory struct {
	machine   *bootstrap.Machine
	startedAt int64
	writing   bool     // a record is being written
	queue     []func() // events that wait for the end of the write
	targets   []*queryTarget
	// The flag "finished" means that the bootstrap has ended. The flag "member" means that this
	// process has formed or joined a cluster.
	finished, member bool
	joinError        error
}

// queryTarget is an address whose bootstrap status the process requests periodically.
type queryTarget struct {
	name, addr     string
	lastQuery      int // number of the last query
	waiting, again bool
}

func (s *formation) newProcess(slot int) *formationProcess {
	p := &formationProcess{sim: s, number: slot, name: fmt.Sprint("n", slot), addr: fmt.Sprintf("h%d:1", slot)}
	p.record = bootstrap.Record{ID: s.latencyRand.Uint64() | 1}
	p.previousRecord = p.record
	s.identities++
	return p
}

func (p *formationProcess) running() bool { return p.memory != nil }

// String returns the name and a part of the ID.
func (p *formationProcess) String() string {
	return fmt.Sprintf("%s(%04x)", p.name, p.record.ID&0xffff)
}

// after calls fn after the duration d, unless the process has ended by then.
func (p *formationProcess) after(d time.Duration, fn func()) {
	generation := p.generation
	p.sim.loop.after(d, func() {
		if p.generation == generation {
			p.deliver(fn)
		}
	})
}

func (p *formationProcess) deliver(fn func()) {
	if r := p.memory; r != nil && r.writing {
		r.queue = append(r.queue, fn)
	} else if r != nil {
		fn()
	}
}

func (p *formationProcess) start() {
	p.settings = p.sim.settings.bootstrapSettings(p)
	m, err := bootstrap.NewMachine(p.settings, p.record, p.sim.latencyRand.Uint64)
	if err != nil {
		violate("%v cannot start: %v", p, err)
	}
	p.sim.logf("%v starts at %s in phase %q", p, p.addr, p.record.Phase)
	p.sim.trace.add(uint64(p.number), uint64(p.sim.loop.now), p.record.Seq)
	p.memory = &processMemory{machine: m, startedAt: p.sim.loop.now}
	for _, q := range p.sim.processes {
		if _, listed := p.settings.Peers[q.name]; listed && q != p {
			p.addTarget(&queryTarget{name: q.name, addr: q.addr})
		}
	}
	if x := p.record.Proposal; x != nil {
		for _, m := range x.Members {
			p.addTargets(m.PeerAddrs...)
		}
	}
	p.tick()
}

func (p *formationProcess) tick() {
	if r := p.memory; !r.finished {
		p.step(bootstrap.Input{}, nil)
		p.after(p.sim.settings.queryInterval, p.tick)
	}
}

func (p *formationProcess) restart() {
	if !p.running() && p.started {
		if p.sim.settings.changeAddrs && p.sim.faultRand.chance(0.3) {
			p.addr = fmt.Sprintf("h%d:%d", p.number, p.generation+1)
		}
		p.start()
	}
}

// crash ends the process. If the process is just saving its bootstrap state, chance decides whether
// that write survives.
func (p *formationProcess) crash() {
	p.sim.logf("%v crashes", p)
	rec := p.saving
	p.memory, p.saving = nil, nil
	p.generation++
	switch {
	case rec != nil && p.sim.faultRand.chance(0.5):
		p.store(*rec)
	case p.sim.bug().LoseRecord != nil && p.sim.bug().LoseRecord(&p.previousRecord, &p.record):
		p.record = p.previousRecord
	}
}

// loseDisk deletes the data of the process. The process then gets a new ID.
func (p *formationProcess) loseDisk() {
	if p.running() {
		p.crash()
	}
	p.record = bootstrap.Record{ID: p.sim.latencyRand.Uint64() | 1}
	p.previousRecord = p.record
	p.sim.identities++
	p.sim.logf("%s has lost its disk, and its new ID is %v", p.name, p)
}

// addTargets adds discovered peer addresses, whose bootstrap status p then requests periodically.
func (p *formationProcess) addTargets(addrs ...string) {
	r := p.memory
	if p.settings.Peers != nil {
		return
	}
next:
	for _, addr := range addrs {
		for _, t := range r.targets {
			if t.addr == addr {
				continue next
			}
		}
		if addr != p.addr {
			p.addTarget(&queryTarget{addr: addr})
		}
	}
}

func (p *formationProcess) addTarget(t *queryTarget) {
	p.memory.targets = append(p.memory.targets, t)
	p.query(t)
}

// query periodically exchanges the bootstrap status with the peer t.
func (p *formationProcess) query(t *queryTarget) {
	r := p.memory
	if t.waiting {
		t.again = true
		return
	}
	if r.finished && !r.member {
		return // the process joins a cluster and no longer bootstraps one
	}
	if r.writing { // the status must be durable before it is sent
		r.queue = append(r.queue, func() { p.query(t) })
		return
	}
	t.lastQuery++
	t.waiting, t.again = true, false
	call, generation := t.lastQuery, p.generation
	question := p.status()
	p.after(2*time.Second, func() { p.handleResponse(t, call, nil) })
	q := p.sim.processAt(t.addr)
	if q == nil {
		return
	}
	p.sim.send(p, q, func() {
		if q.addr != t.addr || !q.running() {
			return
		}
		q.deliver(func() {
			q.step(bootstrap.Input{Received: question}, func() {
				if question.ClusterName == q.settings.ClusterName {
					q.addTargets(question.PeerAddrs...)
				}
				answer := q.status()
				p.sim.send(q, p, func() {
					if p.generation == generation {
						p.deliver(func() { p.handleResponse(t, call, answer) })
					}
				})
			})
		})
	})
}

func (p *formationProcess) status() *bootstrap.Status { return p.memory.machine.Status() }

// handleResponse processes the bootstrap status s from the peer t. After a timeout, s is nil.
func (p *formationProcess) handleResponse(t *queryTarget, call int, s *bootstrap.Status) {
	if !t.waiting || t.lastQuery != call {
		return
	}
	t.waiting = false
	pause := p.sim.settings.queryInterval
	if p.memory.finished {
		pause = 10 * time.Second
	}
	p.after(pause/2+time.Duration(p.sim.latencyRand.Int64N(int64(pause))), func() { p.queryAgain(t, call) })
	if s != nil {
		p.step(bootstrap.Input{Received: s, IsResponse: true, Target: t.name}, nil)
		if p.running() {
			p.addTargets(s.PeerAddrs...)
		}
	}
	if t.again && p.running() && !p.memory.writing {
		p.query(t)
	}
}

func (p *formationProcess) queryAgain(t *queryTarget, call int) {
	if t.lastQuery == call && !t.waiting {
		p.query(t)
	}
}

// suspectsCluster returns [bootstrap.Input.MayExist]. While faults are injected, it is true in one
// of seven seconds, so that it interrupts each phase of the protocol.
func (p *formationProcess) suspectsCluster() bool {
	now := time.Duration(p.sim.loop.now)
	return now < p.sim.settings.faultTime && (p.record.ID+uint64(now/time.Second))%7 == 0
}

// step passes an input to the bootstrap state machine and executes the output. The callback runs
// when the output is durable.
func (p *formationProcess) step(in bootstrap.Input, then func()) {
	r, s := p.memory, p.sim
	in.Now = time.Duration(s.loop.now - r.startedAt)
	in.MayExist = p.suspectsCluster()
	if bug := s.bug(); bug.Input != nil && !r.finished {
		bug.Input(p, &in)
	}
	var out bootstrap.Output
	switch {
	case !r.finished:
		out = r.machine.Step(in)
	case r.member:
		out.Duplicate = r.machine.Step(in).Duplicate
	}
	if out.Save == nil {
		p.finishStep(out, then)
		return
	}
	rec := *out.Save
	s.logf("%v writes record %d: phase %q, %s", p, rec.Seq, rec.Phase, describeProposal(rec.Proposal))
	r.writing, p.saving = true, &rec
	generation := p.generation
	s.loop.after(20*time.Microsecond+s.latencyRand.exponential(s.settings.syncTime), func() {
		if p.generation != generation {
			return
		}
		p.saving, r.writing = nil, false
		p.store(rec)
		p.finishStep(out, then)
		for len(r.queue) > 0 && !r.writing && p.generation == generation {
			fn := r.queue[0]
			r.queue = r.queue[1:]
			fn()
		}
	})
}

// finishStep executes the actions that one step of the bootstrap protocol has requested, such as
// querying other processes. The step's state must already be on disk.
func (p *formationProcess) finishStep(out bootstrap.Output, then func()) {
	r := p.memory
	if out.Duplicate != nil {
		p.sim.recordDuplicate(p, out.Duplicate)
	}
	if !r.finished && out.Formed != nil {
		r.finished, r.member = true, true
	}
	if !r.finished && out.Err != nil {
		r.finished, r.joinError = true, out.Err
		p.sim.logf("%v ends its bootstrap: %v", p, out.Err)
		p.after(p.sim.latencyRand.exponential(time.Second), p.join)
	}
	if then != nil {
		then()
	}
	if out.QueryAll {
		for _, t := range r.targets {
			p.query(t)
		}
	}
}

// store makes a record durable.
func (p *formationProcess) store(rec bootstrap.Record) {
	p.previousRecord, p.record = p.record, rec
	p.sim.trace.add(uint64(p.number), uint64(p.sim.loop.now), rec.Seq, rec.ID)
	p.sim.checkRecord(p)
}

// join adds the process to an existing cluster as soon as a majority of its voters is reachable.
func (p *formationProcess) join() {
	r := p.memory
	var existing *bootstrap.ClusterExistsError
	if !errors.As(r.joinError, &existing) {
		violate("bootstrap of %v failed: %v", p, r.joinError)
	}
	c := p.sim.clusterByID(existing.Cluster)
	if c == nil {
		violate("%v received the ID of cluster %x, which does not exist", p, existing.Cluster)
	}
	if !c.hasReachableQuorum(p) {
		p.after(p.sim.latencyRand.exponential(time.Second), p.join)
		return
	}
	if id := c.joinID(p); id != p.record.ID { // the new ID must be durable before the process uses it
		p.store(bootstrap.Record{ID: id})
		p.after(p.sim.latencyRand.exponential(p.sim.settings.syncTime), p.join)
		return
	}
	c.addMember(p)
	p.sim.logf("%v joins cluster %x", p, existing.Cluster)
	p.store(bootstrap.MemberRecord(c.id, p.record.ID, p.name))
	m, err := bootstrap.NewMachine(p.settings, p.record, p.sim.latencyRand.Uint64)
	if err != nil {
		violate("%v cannot start as a member: %v", p, err)
	}
	r.machine, r.member, r.joinError = m, true, nil
	p.step(bootstrap.Input{}, nil)
	for _, t := range r.targets {
		p.query(t)
	}
}
