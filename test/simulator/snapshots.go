package simulator

import (
	"bytes"
	"errors"
	"io"
	"slices"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/internal/replica/core"
	"github.com/concord-kv/concord/internal/storage/snapshot"
)

// restoreSnapshot replaces the state of the state machine by the snapshot with this log index.
func (p *process) restoreSnapshot(index uint64) error {
	r, err := p.snapshots.Open(index)
	if err != nil {
		return err
	}
	err = p.checkedMachine.Restore(r)
	return errors.Join(err, r.Close())
}

// takeSnapshot captures the current state and writes it to the disk later. The process applies
// entries in the meantime.
func (p *process) takeSnapshot(t *core.Task) error {
	info := p.applier.Snapshot()
	info.ConfState = t.TakeSnapshot
	if list := p.snapshots.List(); len(list) > 0 && list[0].Index == info.Index {
		p.after(0, func() { p.step(core.Input{Kind: core.InputSnapshotCreated}) })
		return nil
	}
	conf, err := proto.Marshal(t.TakeSnapshot)
	if err != nil {
		return err
	}
	_, hash := p.machine.Hash()
	write, release := p.checkedMachine.Snapshot()
	p.applyLoop.releaseSnapshot = release
	latency := p.member.disk.writeLatency(5)
	if s := p.member.sim; s.latencyRand.chance(0.3) { // a large snapshot
		latency += s.latencyRand.between(0, 2*s.settings.election)
	}
	p.after(latency, func() {
		p.applyLoop.releaseSnapshot = nil
		meta, err := p.createSnapshot(snapshot.Meta{Index: info.Index, Term: info.Term, ConfState: conf, Cluster: clusterID, Time: info.Time, Hash: hash}, write)
		release()
		if err != nil {
			p.member.sim.logf("%s: creating snapshot %d failed: %v", p.member, info.Index, err)
			p.failOnDiskError(err)
			p.step(core.Input{Kind: core.InputSnapshotCreated})
			return
		}
		p.member.sim.logf("%s created snapshot %d", p.member, meta.Index)
		p.member.sim.stats.snapshots++
		info.Size = meta.Size
		p.step(core.Input{Kind: core.InputSnapshotCreated, Snapshot: info, Index: p.oldestSnapshot()})
	})
	return nil
}

func (p *process) createSnapshot(m snapshot.Meta, write func(io.Writer) error) (snapshot.Meta, error) {
	if err := replica.RemoveOldSnapshots(p.snapshots, m.Index, 1); err != nil {
		return m, err
	}
	return p.snapshots.Create(m, p.withJournalSync(write))
}

// freeDiskSpace deletes old snapshots, as a real member does when its disk is full.
func (p *process) freeDiskSpace() {
	err := replica.RemoveOldSnapshots(p.snapshots, p.applyLoop.applied, 1)
	if err != nil {
		p.failOnDiskError(err)
		return
	}
	for _, m := range slices.Backward(p.snapshots.List()) {
		if m.Index <= p.applyLoop.applied {
			p.step(core.Input{Kind: core.InputSnapshotsRemoved, Index: m.Index})
			return
		}
	}
}

func (p *process) oldestSnapshot() uint64 {
	list := p.snapshots.List()
	return list[len(list)-1].Index
}

// sendSnapshot sends a snapshot to a peer. The simulated connection can fail at any byte.
func (p *process) sendSnapshot(s core.SnapshotTransfer) {
	m, sim := p.member, p.member.sim
	to := sim.memberByID(s.To)
	ended := false
	done := func(ok bool) {
		if !ended {
			ended = true
			p.step(core.Input{Kind: core.InputSnapshotSent, Peer: s.To, OK: ok})
		}
	}
	p.after(10*sim.settings.election, func() { done(false) }) // the transport's timeout, if the receiver is paused
	var body bytes.Buffer
	if err := p.snapshots.SendTo(s.Index, &body); err != nil || to == nil {
		sim.logf("%s cannot send snapshot %d: %v", m, s.Index, err)
		p.after(0, func() { done(false) })
		return
	}
	sim.logf("%s sends snapshot %d to %s (%d bytes)", m, s.Index, to, body.Len())
	latency := sim.network.settings.minLatency + sim.latencyRand.exponential(10*sim.network.settings.latency)
	connection, generation := sim.network.links[m.number][to.number][channelBulk].connection, to.generation
	sim.loop.after(latency, func() {
		stream := body.Bytes()
		broken := sim.network.cuts[m.number][to.number] != cutNone || sim.network.links[m.number][to.number][channelBulk].connection != connection
		if broken || sim.network.links[m.number][to.number][channelBulk].maxBytes != 0 || !sim.faultsEnded && sim.faultRand.chance(0.05) {
			broken = true
			stream = stream[:sim.faultRand.IntN(len(stream))]
		}
		to.deliver(generation, func() {
			stored := to.accepts(route{m.number, to.number, channelBulk}) && to.process.receiveSnapshot(m.id, s.Header, stream)
			ok := stored && !broken && sim.network.cuts[to.number][m.number] == cutNone
			p.after(sim.network.settings.minLatency, func() { done(ok) })
		})
		if to.generation != generation || !to.running() {
			p.after(sim.settings.election, func() { done(false) })
		}
	})
}

// receiveSnapshot stores a snapshot from a peer.
func (p *process) receiveSnapshot(from uint64, header, stream []byte) bool {
	p.member.mayLackRecords = true
	m, err := p.snapshots.Receive(bytes.NewReader(stream))
	if err != nil {
		p.member.sim.logf("%s: rejected snapshot from %x: %v", p.member, from, err)
		p.failOnDiskError(err)
		return false
	}
	p.member.sim.stats.receivedSnapshots++
	p.mayCrashSoon(p.member.sim.settings.crashes.receivedSnapshot)
	p.step(core.Input{Kind: core.InputSnapshotReceived, Peer: from, Payload: header, Snapshot: p.snapshotInfo(m)})
	return true
}

// failOnDiskError ends the process if err is a disk error.
func (p *process) failOnDiskError(err error) {
	if errors.Is(err, errIO) || errors.Is(err, errPower) {
		p.failure = err
	}
}

func (p *process) snapshotInfo(m snapshot.Meta) core.SnapshotInfo {
	conf := &raftpb.ConfState{}
	if err := proto.Unmarshal(m.ConfState, conf); err != nil {
		violate("%s: snapshot %d has no valid cluster configuration: %v", p.member, m.Index, err)
	}
	return core.SnapshotInfo{Index: m.Index, Term: m.Term, ConfState: conf, Time: m.Time, Size: m.Size}
}
