package simulator

import (
	"fmt"
	"io"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/internal/replica/core"
	"github.com/concord-kv/concord/internal/storage/snapshot"
	"github.com/concord-kv/concord/internal/storage/wal"
)

// applyLoop simulates the goroutines of a replica that apply entries and write snapshots.
type applyLoop struct {
	queue   []*core.Task
	busy    bool
	applied uint64 // index of the last entry that was reported to the core as applied
	// confIndex is the index of the entry or the snapshot that contains the current configuration.
	confIndex uint64

	// releaseSnapshot releases the read-only copy of the state from which a snapshot is being
	// written. It is nil while no snapshot is being written.
	releaseSnapshot func()
}

type snapshotStore struct{ *snapshot.Store }

func (s snapshotStore) Open(index uint64) (io.ReadCloser, error) { return s.Store.Open(index) }

// startLog wraps a member's log during startup, and adds each write to the simulator's record of
// what the log must contain. A starting member writes to its log when it installs a received
// snapshot.
type startLog struct {
	*wal.Log
	expected *expectedLog
}

func (l startLog) Append(batches ...wal.Batch) error {
	for i := range batches {
		l.expected.issued.write(&batches[i])
	}
	return l.Log.Append(batches...)
}

// restoreState restores the state machine from the disk and creates the replica core.
func (p *process) restoreState() error {
	member := p.member
	info, err := replica.RestoreState(replica.Config{
		ID: member.id, Cluster: clusterID, Machine: p.checkedMachine,
		Log: startLog{p.log, &member.expectedLog}, Snapshots: snapshotStore{p.snapshots},
	})
	if err != nil {
		return err
	}
	if err := p.checkJournal(info); err != nil {
		return err
	}
	p.startIndex = info.Index
	p.applyLoop.applied, p.applyLoop.confIndex = info.Index, info.Index
	incarnation := member.sim.latencyRand.Uint64()
	p.applier = core.NewApplier(p.checkedMachine, member.id, incarnation, info)
	core, err := core.New(core.Config{
		ID: member.id, Incarnation: incarnation, Seed: member.sim.latencyRand.Uint64(), Now: member.clock(),
		Snapshot: info, Log: p.log, Options: member.sim.replicaOptions(),
	})
	p.core = core
	member.expectedLog.outputConf = nil
	member.expectedLog.conf = info.ConfState
	if info.ConfState == nil {
		member.expectedLog.conf = &raftpb.ConfState{}
	}
	return err
}

// applyNext starts the next task in the queue, for example to apply entries. The task takes effect
// at the end of its simulated duration.
func (p *process) applyNext() {
	a := &p.applyLoop
	if a.busy || len(a.queue) == 0 || p.failure != nil {
		return
	}
	a.busy = true
	p.after(p.member.sim.applyTime(len(a.queue[0].Entries)), func() {
		task := a.queue[0]
		a.queue = a.queue[1:]
		a.busy = false
		var done core.Applied
		p.catchPanic(func() {
			var err error
			if done, err = p.runTask(task); err != nil {
				p.failure = err
			}
		})
		if p.failure != nil {
			return
		}
		a.applied = max(a.applied, done.Index)
		if p.member.sim.latencyRand.chance(0.5) {
			p.machine.Maintain()
		}
		p.writeJournal()
		p.step(core.Input{Kind: core.InputApplied, Applied: &done})
		p.serveReads()
		p.member.sim.runWatchers(p.member)
		p.member.sim.checkTokenWatches(p.member)
		p.applyNext()
	})
}

func (p *process) runTask(t *core.Task) (core.Applied, error) {
	switch {
	case t.Install.Index != 0:
		p.member.sim.logf("%s installs snapshot %d", p.member, t.Install.Index)
		if err := p.restoreSnapshot(t.Install.Index); err != nil {
			return core.Applied{}, fmt.Errorf("restore snapshot %d: %w", t.Install.Index, err)
		}
		p.applier.Reset(t.Install)
		p.member.expectedLog.conf = t.Install.ConfState
		p.applyLoop.confIndex = t.Install.Index
		return core.Applied{Index: t.Install.Index}, nil
	case t.TakeSnapshot != nil:
		return core.Applied{}, p.takeSnapshot(t)
	}
	done, err := p.applier.Apply(*t, p.resolve)
	if last := t.Entries[len(t.Entries)-1]; err == nil {
		if done.ConfChanged {
			p.member.trackConfChange(last)
			p.applyLoop.confIndex = last.GetIndex()
			p.noticeRemovals()
			p.mayCrashSoon(p.member.sim.settings.crashes.appliedChange)
		}
	}
	return done, err
}
