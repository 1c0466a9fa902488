package simulator

import (
	"errors"
	"fmt"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/internal/storage/snapshot"
)

// applyLoop simulates the goroutines of a replica that apply entries and write snapshots.
type applyLoop struct {
	queue   []*replica.Task
	busy    bool
	applied uint64 // index of the last entry that was reported to the core as applied

	// releaseSnapshot releases the view of the state that is being written to a snapshot.
	releaseSnapshot func()
}

// restoreState restores the state machine from the newest usable snapshot and creates the replica core.
func (p *process) restoreState() error {
	var info replica.SnapshotInfo
	for _, m := range p.snapshots.List() {
		term, err := p.log.Term(m.Index)
		if m.Index > p.log.LastIndex() || p.log.FirstIndex() > m.Index+1 || err != nil || term != m.Term {
			continue
		}
		if err := p.restoreSnapshot(m.Index); err != nil {
			var corrupt *snapshot.CorruptError
			if errors.As(err, &corrupt) {
				continue // an older snapshot and the log contain the same data
			}
			return err
		}
		info = p.snapshotInfo(m)
		break
	}
	if info.Index == 0 && (p.log.LastIndex() > 0 || p.log.State().Commit > 0) {
		return fmt.Errorf("no snapshot for the log, which has entries %d to %d", p.log.FirstIndex(), p.log.LastIndex())
	}
	member := p.member
	p.startIndex, p.applyLoop.applied = info.Index, info.Index
	incarnation := member.sim.latencyRand.Uint64()
	p.applier = replica.NewApplier(p.checkedMachine, member.id, incarnation, info)
	core, err := replica.NewCore(replica.CoreConfig{
		ID: member.id, Incarnation: incarnation, Seed: member.sim.latencyRand.Uint64(), Now: member.clock(),
		Snapshot: info, Log: p.log, Options: member.sim.replicaOptions(),
	})
	p.core = core
	member.expectedLog.outputConf = nil
	if member.expectedLog.conf = info.ConfState; info.ConfState == nil {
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
		var done replica.Applied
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
		p.step(replica.Input{Kind: replica.InputApplied, Applied: &done})
		p.serveReads()
		p.member.sim.runWatchers(p.member)
		p.member.sim.checkTokenWatches(p.member)
		p.applyNext()
	})
}

func (p *process) runTask(t *replica.Task) (replica.Applied, error) {
	switch {
	case t.Install.Index != 0:
		p.member.sim.logf("%s installs snapshot %d", p.member, t.Install.Index)
		if err := p.restoreSnapshot(t.Install.Index); err != nil {
			return replica.Applied{}, fmt.Errorf("restore snapshot %d: %w", t.Install.Index, err)
		}
		p.applier.Reset(t.Install)
		p.member.expectedLog.conf = t.Install.ConfState
		return replica.Applied{Index: t.Install.Index}, nil
	case t.TakeSnapshot != nil:
		return replica.Applied{}, p.takeSnapshot(t)
	}
	done, err := p.applier.Apply(*t, p.resolve)
	if last := t.Entries[len(t.Entries)-1]; err == nil {
		if done.ConfChanged {
			p.member.trackConfChange(last)
			p.mayCrashSoon(p.member.sim.settings.crashes.appliedChange)
		}
	}
	return done, err
}
