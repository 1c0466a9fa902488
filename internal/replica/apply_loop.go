package replica

import (
	"fmt"
	"time"

	"github.com/concord-kv/concord/internal/replica/core"
	"github.com/concord-kv/concord/internal/sys/wakeup"
)

type applyWork struct {
	task   core.Task
	queued time.Time // zero if times are not recorded
}

// runTasks executes the queued tasks for the state machine until the replica stops. Between tasks,
// it lets the state machine clean up.
func (r *Replica) runTasks() error {
	idle := wakeup.After(time.Second)
	more := true // the machine has more to clean up
	for {
		for _, work := range r.tasks.take() {
			began := time.Now()
			done, err := r.runTask(work)
			if err != nil {
				return err
			}
			r.progress.set(done.Index)
			r.inbox.put(core.Input{Kind: core.InputApplied, Applied: &done})
			r.respondToChanges()
			if f, n := r.cfg.Observer.EntriesApplied, len(work.task.Entries); f != nil && n > 0 {
				f(n, time.Since(began))
			}
			more = r.cfg.Machine.Maintain()
			if r.running.ctx.Err() != nil {
				return nil
			}
		}
		if more {
			select {
			case <-r.stopped():
				return nil
			case <-r.tasks.wake:
			default:
				more = r.cfg.Machine.Maintain()
			}
			continue
		}
		select {
		case <-r.stopped():
			return nil
		case <-r.tasks.wake:
		// While idle, let the state machine clean up once per second. Reads that were in progress
		// may have kept the previous cleanup from finishing.
		case <-idle:
			idle = wakeup.After(time.Second)
			more = r.cfg.Machine.Maintain()
		}
	}
}

func (r *Replica) runTask(work applyWork) (core.Applied, error) {
	t := work.task
	switch {
	case t.Install.Index != 0:
		began := time.Now()
		if err := restore(r.cfg, t.Install.Index); err != nil {
			return core.Applied{}, fmt.Errorf("install snapshot %d: %w", t.Install.Index, err)
		}
		if f := r.cfg.Observer.SnapshotInstalled; f != nil {
			f(t.Install, time.Since(began))
		}
		r.applier.Reset(t.Install)
		return core.Applied{Index: t.Install.Index}, nil
	case t.TakeSnapshot != nil:
		r.takeSnapshot(t.TakeSnapshot)
		return core.Applied{Index: r.applier.Snapshot().Index}, nil
	}
	times := r.cfg.EntryTimes
	times.committed = work.queued
	return r.applier.Apply(t, func(res core.Result) {
		if res.Change {
			r.changes = append(r.changes, changeResult{id: res.Seq, value: res.Values[0]})
			return
		}
		timing := times.Of(res.Index)
		if !timing.Committed.IsZero() {
			timing.Applied = time.Now()
		}
		r.proposals.resolve(res.Seq, res.Values, nil, timing)
	})
}

type changeResult struct {
	id    uint64
	value any
}

// respondToChanges returns the results of configuration changes to their callers. Call it only
// after sending InputApplied to the [core.Core]. Until then, the Core considers the change pending,
// and could reject the caller's next one with ErrChangePending.
func (r *Replica) respondToChanges() {
	for _, c := range r.changes {
		r.proposals.resolveChange(c.id, c.value, nil)
	}
	r.changes = r.changes[:0]
}
