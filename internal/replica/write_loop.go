package replica

import (
	"context"
	"errors"
	"time"

	"github.com/concord-kv/concord/internal/replica/core"
	"github.com/concord-kv/concord/internal/storage/raftlog"
	"github.com/concord-kv/concord/internal/storage/wal"
)

type logWork struct {
	write  core.Write
	queued time.Time // zero if times are not recorded
}

// writeLog writes to the log until the replica stops. It combines all queued writes.
func (r *Replica) writeLog() error {
	var batches []raftlog.Batch
	for {
		if work := r.writes.take(); len(work) > 0 {
			batches = batches[:0]
			entries := 0
			for i := range work {
				batches = append(batches, work[i].write.Batch)
				entries += len(work[i].write.Batch.Entries)
			}
			began := time.Now()
			if err := r.appendLog(batches); err != nil {
				return err
			}
			took := time.Since(began)
			r.cfg.EntryTimes.add(work, began.Add(took))
			if f := r.cfg.Observer.LogWritten; f != nil {
				f(entries, took)
			}
			r.inbox.put(core.Input{Kind: core.InputWritten, Seq: work[len(work)-1].write.Seq})
		}
		if err := r.truncateLog(); err != nil {
			return err
		}
		select {
		case <-r.stopped():
			return nil
		case <-r.writes.wake:
		}
	}
}

// appendLog writes the batches to the log. If the disk is full, it waits until there is
// space. Meanwhile, this member gives up leadership.
func (r *Replica) appendLog(batches []raftlog.Batch) error {
	for r.Fault() == FaultNoDirectory { // a write to a deleted file would succeed
		select {
		case <-r.stopped():
			return context.Canceled
		case <-time.After(r.cfg.Options.HeartbeatInterval):
		}
	}
	err := r.cfg.Log.Append(batches...)
	if errors.Is(err, wal.ErrNoSpace) {
		r.cfg.Logger.Error("disk full: cannot write the log; free some space", "error", err)
	}
	for errors.Is(err, wal.ErrNoSpace) {
		if err := r.truncateLog(); err != nil { // can free space
			return err
		}
		select {
		case <-r.stopped():
			return err
		case <-time.After(r.cfg.Options.ElectionTimeout):
		}
		err = r.cfg.Log.Append(batches...)
	}
	return err
}

func (r *Replica) truncateLog() error {
	first := r.truncateBefore.Swap(0)
	if first == 0 {
		return nil
	}
	err := r.cfg.Log.TruncateBefore(first)
	if errors.Is(err, wal.ErrNoSpace) {
		r.truncateBefore.CompareAndSwap(0, first) // try again later
		return nil
	}
	return err
}
