package core

import (
	"bytes"
	"container/heap"
	"fmt"
	"hash"
	"hash/fnv"
	"io"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/concord-kv/concord/internal/storage/raftlog"
	"github.com/concord-kv/concord/internal/storage/snapshot"
	"github.com/concord-kv/concord/test/harness/fakereplica"
)

// simulation runs the cores of a cluster in one goroutine, with virtual time. Its
// network drops, duplicates and delays messages; its disks delay writes; members can
// crash. All random numbers depend on the seed.
type simulation struct {
	t       *testing.T
	rng     *rand.Rand
	now     int64
	trace   hash.Hash64 // of everything that happens
	members []*simMember
	events  eventQueue
	seq     int // number of events
	options Options
	// lossless stops the network from dropping and duplicating messages.
	lossless bool
	// delay replaces the random delay of messages, if it is not nil.
	delay func(from, to uint64) time.Duration

	acknowledged []string          // commands with a result, in order
	leaders      map[uint64]uint64 // by term
}

type event struct {
	at  int64
	seq int
	do  func()
}

// eventQueue implements heap.Interface. The first element is the next event.
type eventQueue []event

func (q eventQueue) Len() int      { return len(q) }
func (q eventQueue) Swap(i, j int) { q[i], q[j] = q[j], q[i] }
func (q eventQueue) Less(i, j int) bool {
	return q[i].at < q[j].at || q[i].at == q[j].at && q[i].seq < q[j].seq
}
func (q *eventQueue) Push(x any) { *q = append(*q, x.(event)) }
func (q *eventQueue) Pop() any {
	last := (*q)[len(*q)-1]
	*q = (*q)[:len(*q)-1]
	return last
}

// simMember is a member of a simulation. core is nil while the member is stopped.
type simMember struct {
	sim   *simulation
	id    uint64
	log   *fakereplica.Log
	snaps *fakereplica.Snapshots

	// The current process.
	process  uint64 // number of starts and crashes
	machine  *fakereplica.Machine
	core     *Core
	applier  *Applier
	diskBusy int64             // end of the last write
	nextTick int64             // 0 means that no tick is scheduled
	ticks    int               // number of ticks
	groups   uint64            // number of proposed groups
	waiting  map[uint64]string // commands without a result, by group
	reads    uint64            // number of reads
	reading  map[uint64]int    // reads in progress, with len(acknowledged) at their start
}

// newSimulation starts a cluster of n members.
func newSimulation(t *testing.T, seed uint64, n int, options Options) *simulation {
	s := &simulation{t: t, rng: rand.New(rand.NewPCG(seed, 1)), trace: fnv.New64a(), options: options, leaders: map[uint64]uint64{}}
	var voters []uint64
	for i := range n {
		voters = append(voters, uint64(i+1))
	}
	for _, id := range voters {
		m := &simMember{sim: s, id: id, log: fakereplica.NewLog(), snaps: fakereplica.NewSnapshots()}
		m.bootstrap(voters)
		s.members = append(s.members, m)
	}
	for _, m := range s.members {
		m.start()
	}
	return s
}

// after runs do after the duration d, unless m has stopped by then.
func (s *simulation) after(d int64, m *simMember, do func()) {
	process := m.process
	s.seq++
	heap.Push(&s.events, event{s.now + d, s.seq, func() {
		if m.process == process && m.core != nil {
			do()
		}
	}})
}

// run runs the simulation for the duration d.
func (s *simulation) run(d time.Duration) {
	end := s.now + int64(d)
	for len(s.events) > 0 && s.events[0].at <= end {
		e := heap.Pop(&s.events).(event)
		s.now = max(s.now, e.at)
		e.do()
	}
	s.now = end
}

// find returns the first member with the given role.
func (s *simulation) find(role Role) *simMember {
	s.t.Helper()
	i := slices.IndexFunc(s.members, func(m *simMember) bool { return m.core != nil && m.core.state.Role == role })
	if i < 0 {
		s.t.Fatalf("no member is %v", role)
	}
	return s.members[i]
}

// firstBatch is the first write to the log of an initial member.
var firstBatch = raftlog.Batch{State: raftlog.HardState{Term: 1, Commit: 1}, Snapshot: raftlog.Position{Index: 1, Term: 1}, Reset: true}

// bootstrap writes the state of an initial member.
func (m *simMember) bootstrap(voters []uint64) {
	t := m.sim.t
	conf, err := proto.Marshal(&raftpb.ConfState{Voters: voters})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := m.snaps.Create(snapshot.Meta{Index: 1, Term: 1, ConfState: conf}, fakereplica.WriteInitialState); err != nil {
		t.Fatal(err)
	}
	if err := m.log.Append(firstBatch); err != nil {
		t.Fatal(err)
	}
}

// RestoreMember is replica.RestoreState, so that a simulated member restarts as a real one does.
// TestMain sets it, because only an external test package can import replica.
var RestoreMember func(id uint64, m *fakereplica.Machine, log *fakereplica.Log, snaps *fakereplica.Snapshots) (SnapshotInfo, error)

func (m *simMember) start() {
	s := m.sim
	m.process++
	m.machine, m.waiting, m.reading = fakereplica.NewMachine(), map[uint64]string{}, map[uint64]int{}
	m.groups, m.diskBusy = 0, s.now
	info, err := RestoreMember(m.id, m.machine, m.log, m.snaps)
	if err != nil {
		s.t.Fatal(err)
	}
	incarnation := m.id<<32 | m.process
	m.core, err = New(Config{
		ID: m.id, Incarnation: incarnation, Seed: s.rng.Uint64(), Now: s.now, Snapshot: info, Log: m.log, Options: s.options,
	})
	if err != nil {
		s.t.Fatal(err)
	}
	m.applier = NewApplier(m.machine, m.id, incarnation, info)
	m.tick()
}

func (m *simMember) tick() {
	m.nextTick = 0
	m.step(Input{Kind: InputTick})
}

// planTick schedules the next tick that the core needs.
func (m *simMember) planTick() {
	next := m.core.NextTick(m.nextTick)
	if next == m.nextTick {
		return
	}
	m.nextTick = next
	m.sim.after(next-m.sim.now, m, func() {
		if m.nextTick == next { // no other tick was scheduled
			m.ticks++
			m.tick()
		}
	})
}

// crash stops the member. Writes that are not durable are lost.
func (m *simMember) crash() {
	m.core = nil
	m.process++
	for _, other := range m.sim.members {
		if other.core != nil {
			other.step(Input{Kind: InputPeerDown, Peer: m.id})
		}
	}
}

func (m *simMember) step(in Input) {
	in.Now = m.sim.now
	m.core.Step(in)
	o := m.core.Take()
	m.planTick()
	m.handle(o)
}

// handle carries out the work in o.
func (m *simMember) handle(o Output) {
	s := m.sim
	fmt.Fprintln(s.trace, s.now, m.id, o.State.Term, o.State.Leader, o.State.Commit, o.State.Applied, len(o.Writes), len(o.Tasks))
	if o.State.Role == Leader {
		if leader, ok := s.leaders[o.State.Term]; ok && leader != m.id {
			s.t.Fatalf("term %d has two leaders: members %d and %d", o.State.Term, leader, m.id)
		}
		s.leaders[o.State.Term] = m.id
	}
	for _, r := range o.Rejected {
		s.t.Fatalf("member %d rejected a message of member %d: %v", m.id, r.From, r.Err)
	}
	for _, message := range o.Messages {
		m.sendMessage(message)
	}
	for _, w := range o.Writes {
		m.diskBusy = max(m.diskBusy, s.now) + s.rng.Int64N(int64(2*time.Millisecond))
		s.after(m.diskBusy-s.now, m, func() {
			if err := m.log.Append(w.Batch); err != nil {
				s.t.Fatal(err)
			}
			m.step(Input{Kind: InputWritten, Seq: w.Seq})
		})
	}
	if o.TruncateBefore != 0 {
		if err := m.log.TruncateBefore(o.TruncateBefore); err != nil {
			s.t.Fatal(err)
		}
	}
	for _, r := range o.Responses {
		switch {
		case r.Kind == ResponseGroup:
			delete(m.waiting, r.ID)
		case r.Kind == ResponseRead && r.Err == nil:
			m.checkRead(r)
		}
	}
	for _, transfer := range o.Snapshots {
		m.sendSnapshot(transfer)
	}
	for _, task := range o.Tasks {
		s.after(1, m, func() { m.runTask(task) })
	}
}

// sendMessage drops 2 % of the messages, and duplicates 2 %.
func (m *simMember) sendMessage(message Message) {
	s := m.sim
	s.trace.Write(message.Payload)
	to, copies := s.members[message.To-1], 1
	switch n := s.rng.IntN(50); {
	case s.lossless:
	case n == 0:
		copies = 0
	case n == 1:
		copies = 2
	}
	for range copies {
		if to.core != nil {
			delay := s.rng.Int64N(int64(3 * time.Millisecond))
			if s.delay != nil {
				delay = int64(s.delay(m.id, to.id))
			}
			s.after(delay, to, func() {
				to.step(Input{Kind: InputMessage, Peer: m.id, Payload: message.Payload})
			})
		}
	}
}

// sendSnapshot fails for a third of the snapshots.
func (m *simMember) sendSnapshot(transfer SnapshotTransfer) {
	s, to := m.sim, m.sim.members[transfer.To-1]
	i := slices.IndexFunc(m.snaps.Metas, func(meta snapshot.Meta) bool { return meta.Index == transfer.Index })
	ok := to.core != nil && s.rng.IntN(3) > 0 && i >= 0
	if ok {
		meta, data := m.snaps.Metas[i], m.snaps.Data[transfer.Index]
		s.after(int64(5*time.Millisecond), to, func() {
			info := SnapshotInfo{Index: meta.Index, Term: meta.Term, ConfState: &raftpb.ConfState{}, Time: meta.Time, Size: meta.Size}
			err := proto.Unmarshal(meta.ConfState, info.ConfState)
			if err == nil {
				_, err = to.snaps.Create(meta, func(w io.Writer) error { _, err := w.Write(data); return err })
			}
			if err != nil {
				s.t.Fatal(err)
			}
			to.step(Input{Kind: InputSnapshotReceived, Peer: m.id, Payload: transfer.Header, Snapshot: info})
		})
	}
	s.after(int64(8*time.Millisecond), m, func() { m.step(Input{Kind: InputSnapshotSent, Peer: transfer.To, OK: ok}) })
}

func (m *simMember) runTask(t Task) {
	s := m.sim
	switch {
	case t.Install.Index != 0:
		if err := m.machine.Restore(bytes.NewReader(m.snaps.Data[t.Install.Index])); err != nil {
			s.t.Fatal(err)
		}
		m.applier.Reset(t.Install)
		m.step(Input{Kind: InputApplied, Applied: &Applied{Index: t.Install.Index}})
	case t.TakeSnapshot != nil:
		m.takeSnapshot(t)
	default:
		done, err := m.applier.Apply(t, m.result)
		if err != nil {
			s.t.Fatal(err)
		}
		m.step(Input{Kind: InputApplied, Applied: &done})
	}
}

func (m *simMember) takeSnapshot(t Task) {
	info := m.applier.Snapshot()
	info.ConfState = t.TakeSnapshot
	conf, err := proto.Marshal(t.TakeSnapshot)
	if err != nil {
		m.sim.t.Fatal(err)
	}
	write, release := m.machine.Snapshot()
	defer release()
	meta, err := m.snaps.Create(snapshot.Meta{Index: info.Index, Term: info.Term, ConfState: conf, Time: info.Time}, write)
	if err != nil {
		m.sim.t.Fatal(err)
	}
	info.Size = meta.Size
	m.step(Input{Kind: InputApplied, Applied: &Applied{Index: info.Index}})
	if err := m.snaps.Retain(2); err != nil {
		m.sim.t.Fatal(err)
	}
	oldest := m.snaps.Metas[len(m.snaps.Metas)-1].Index
	m.step(Input{Kind: InputSnapshotCreated, Snapshot: info, Index: oldest})
}

// result checks the result of a proposed command.
func (m *simMember) result(r Result) {
	cmd, ok := m.waiting[r.Seq]
	if !ok {
		return // the group has already failed
	}
	if r.Values[0] != cmd {
		m.sim.t.Fatalf("member %d: the result of group %d is %v, want %q", m.id, r.Seq, r.Values[0], cmd)
	}
	delete(m.waiting, r.Seq)
	m.sim.acknowledged = append(m.sim.acknowledged, cmd)
}

// propose proposes a group with one command.
func (m *simMember) propose(cmd string) {
	m.groups++
	g := &Group{Seq: m.groups}
	g.Add([]byte(cmd))
	m.waiting[g.Seq] = cmd
	m.step(Input{Kind: InputPropose, Group: g})
}

// startLoad makes the member propose commands and read until it stops.
func (m *simMember) startLoad() {
	s := m.sim
	if m.core.ReadyForGroup(1, 10) || s.rng.IntN(20) == 0 {
		m.propose(fmt.Sprintf("%d.%d.%d", m.id, m.process, m.groups+1))
	}
	if m.core.MinReads() == 1 {
		m.reads++
		m.reading[m.reads] = len(s.acknowledged)
		m.step(Input{Kind: InputRead, ID: m.reads, Count: 1})
	}
	s.after(1+s.rng.Int64N(int64(20*time.Millisecond)), m, m.startLoad)
}

// checkRead checks that a read returns the last five commands that were acknowledged
// before it.
func (m *simMember) checkRead(r Response) {
	n := m.reading[r.ID]
	delete(m.reading, r.ID)
	for _, cmd := range m.sim.acknowledged[max(0, n-5):n] {
		m.checkApplied(r.Index, cmd)
	}
}

// checkApplied checks that the member has executed cmd when it has applied index.
func (m *simMember) checkApplied(index uint64, cmd string) {
	m.sim.after(int64(time.Millisecond), m, func() {
		if applied, _ := m.machine.Hash(); applied < index {
			m.checkApplied(index, cmd)
		} else if n := m.machine.Executions(cmd); n != 1 {
			m.sim.t.Errorf("member %d has executed %q %d times at read index %d, want 1", m.id, cmd, n, index)
		}
	})
}

// checkCommands checks that no member has executed a command twice, and that the most
// advanced member has executed all acknowledged commands.
func (s *simulation) checkCommands() {
	newest := s.members[0]
	for _, m := range s.members {
		if applied, _ := m.machine.Hash(); applied > newest.machine.State.Index {
			newest = m
		}
		for cmd, n := range m.machine.State.Executions {
			if n != 1 {
				s.t.Errorf("member %d has executed %q %d times, want 1", m.id, cmd, n)
			}
		}
	}
	for _, cmd := range s.acknowledged {
		if newest.machine.Executions(cmd) != 1 {
			s.t.Errorf("%q was acknowledged, but member %d has not executed it", cmd, newest.id)
		}
	}
}
