package simulator

import (
	"errors"
	"fmt"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/concord-kv/concord/internal/replica/core"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/internal/storage/raftlog"
	"github.com/concord-kv/concord/internal/storage/snapshot"
	"github.com/concord-kv/concord/kv"
)

// clusterID is the ID of every simulated cluster.
const clusterID = 0xc1

// bootstrap creates and starts the initial members. All have the same first snapshot and an empty
// log.
func (s *simulation) bootstrap() {
	s.modelIndex = 1
	s.conf = &raftpb.ConfState{}
	var members []kv.Member
	for range s.settings.members {
		member := s.addMember()
		s.conf.Voters = append(s.conf.Voters, member.id)
		members = append(members, memberRecord(member, false))
	}
	s.activeConfs = []appliedConf{{state: s.conf}}
	m := machine.New(machine.Options{})
	defer m.Close()
	m.SetInitialLevel(s.settings.level)
	s.model.level = s.settings.level
	s.enableHistory(m)
	m.Bootstrap(clusterID, members)
	for _, member := range s.members {
		if err := member.writeInitialState(m); err != nil {
			panic(fmt.Sprintf("simulator: bootstrap: %v", err))
		}
	}
	first := entryID{1, 1}
	s.raft.recordEntry(0, first, entryContent{})
	s.raft.recordCommit(0, first)
	for _, member := range s.members {
		s.loop.after(s.latencyRand.between(0, s.settings.election), member.start)
	}
}

func (s *simulation) addMember() *member {
	m := &member{sim: s, number: len(s.members), id: s.latencyRand.Uint64()>>1 | 1, clockStart: s.latencyRand.Int64N(int64(time.Hour))}
	m.clockRate = 1 + s.settings.clockSkew*(2*s.latencyRand.Float64()-1)
	m.disk = newDisk(m)
	if err := memberfile.Save(m.disk.fs, dataDir, memberfile.File{ID: m.id, JoinOnly: true}); err != nil {
		panic(fmt.Sprintf("simulator: create a member: %v", err))
	}
	m.expectedLog.conf = &raftpb.ConfState{}
	m.place = s.newPlace(m.number)
	s.members = append(s.members, m)
	return m
}

func memberRecord(m *member, learner bool) kv.Member {
	return kv.Member{
		ID: kv.MemberID(m.id), Name: m.name(), PeerAddrs: []string{m.addr()}, Learner: learner, Zone: m.place.zone, NeverVote: m.place.neverVote,
		Level: machine.ProgramLevel,
	}
}

// writeInitialState writes the first snapshot, an empty log and member.json.
func (m *member) writeInitialState(initial *machine.Machine) error {
	conf, err := proto.Marshal(m.sim.conf)
	if err != nil {
		return err
	}
	p, err := m.openStorage()
	if err != nil {
		return err
	}
	defer p.close()
	_, hash := initial.Hash()
	write, release := initial.Snapshot()
	defer release()
	_, err = p.snapshots.Create(snapshot.Meta{Index: 1, Term: 1, ConfState: conf, Cluster: clusterID, Hash: hash}, write)
	first := raftlog.Batch{State: raftlog.HardState{Term: 1, Commit: 1}, Snapshot: raftlog.Position{Index: 1, Term: 1}, Reset: true}
	p.file = memberfile.File{ID: m.id, ClusterID: clusterID}
	return errors.Join(err, p.log.Append(first), p.saveFile())
}

func (s *simulation) replicaOptions() core.Options {
	l := &s.settings.replica
	return core.Options{
		HeartbeatInterval: s.settings.election / 10,
		ElectionTimeout:   s.settings.election,
		TickInterval:      s.settings.tick,
		ReadLease:         l.readLease,
		OnlyKeepsTime:     machine.OnlyKeepsTime,
		MaxMessageBytes:   l.messageBytes,
		SnapshotBytes:     l.snapshotBytes,
		CatchUpBytes:      l.catchUpBytes,
		CacheBytes:        l.cacheBytes,
		MaxEntryBytes:     l.entryBytes,
		UncheckedRemovals: s.bug().replica.uncheckedRemovals,
	}
}

// applyTime returns the random time that a simulated member needs to apply this number of entries.
func (s *simulation) applyTime(entries int) time.Duration {
	if s.settings.applyTime == 0 {
		return 0
	}
	return s.latencyRand.exponential(s.settings.applyTime * time.Duration(1+entries))
}

// deliver passes a message to its target.
func (s *simulation) deliver(r route, payload []byte) {
	m, sender := s.members[r.to], s.members[r.from].id
	m.deliver(m.generation, func() {
		if !m.accepts(r) {
			return
		}
		m.recordContact(sender)
		m.process.step(core.Input{Kind: core.InputMessage, Peer: sender, Payload: payload})
	})
}

// disconnected tells s.members[at] that its connection to s.members[peer] has broken. Shortly
// afterwards, it reconnects them if the peer is running and reachable.
func (s *simulation) disconnected(at, peer int) {
	if at >= len(s.members) || peer >= len(s.members) {
		return
	}
	m, id := s.members[at], s.members[peer].id
	generation := m.generation
	m.deliver(generation, func() { m.process.step(core.Input{Kind: core.InputPeerDown, Peer: id}) })
	s.loop.after(s.settings.election/50, func() {
		if s.members[peer].running() && s.network.cuts[at][peer] == cutNone {
			m.deliver(generation, func() { m.process.step(core.Input{Kind: core.InputPeerUp, Peer: id}) })
		}
	})
}

// close closes all simulated processes and watches explicitly, because they use memory that the Go
// garbage collector does not free.
func (s *simulation) close() {
	s.clientsStopped = true
	for _, w := range s.workload.watchers {
		w.detach()
	}
	for _, m := range s.members {
		if m.running() {
			m.process.close()
			m.process = nil
		}
	}
}
