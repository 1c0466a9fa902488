package simulator

import (
	"errors"
	"fmt"
	"slices"

	"github.com/concord-kv/concord/internal/replica/core"
	"github.com/concord-kv/concord/internal/storage/raftlog"
	"github.com/concord-kv/concord/internal/storage/wal"
)

// logWriter simulates the goroutine that writes the log.
type logWriter struct {
	queue          []core.Write
	truncateBefore uint64
	busy           bool
	writing        int           // number of queued writes that are being written
	votes          []pendingVote // votes in writes that the disk has not acknowledged
}

// write adds writes of the Raft log to the queue. It also requests the deletion of all log entries
// whose index is lower than the parameter "truncate".
func (p *process) write(writes []core.Write, truncate uint64) {
	p.logWriter.queue = append(p.logWriter.queue, writes...)
	p.logWriter.truncateBefore = max(p.logWriter.truncateBefore, truncate)
	p.writeNext()
}

// writeNext combines all queued log writes into one disk write, and starts it. The data reaches the
// simulated disk halfway through this write.
func (p *process) writeNext() {
	wr := &p.logWriter
	if wr.busy || len(wr.queue) == 0 && wr.truncateBefore == 0 {
		return
	}
	wr.busy, wr.writing = true, len(wr.queue)
	latency := p.member.disk.writeLatency(1)
	if p.member.sim.bug().replica.ackBeforeWrite && wr.writing > 0 {
		seq := wr.queue[wr.writing-1].Seq
		p.after(0, func() { p.step(core.Input{Kind: core.InputWritten, Seq: seq}) })
	}
	var try func()
	try = func() {
		err := p.appendLog()
		if errors.Is(err, wal.ErrNoSpace) { // the replica also retries
			p.after(p.member.sim.settings.election, try)
			return
		}
		if err != nil {
			p.failure = err
			return
		}
		done := wr.queue[:wr.writing]
		p.after(latency/2, func() { p.acknowledgeWrites(done) })
	}
	p.after(latency/2, try)
}

func batches(writes []core.Write) []wal.Batch {
	out := make([]wal.Batch, len(writes))
	for i := range writes {
		out[i] = writes[i].Batch
	}
	return out
}

// appendLog executes the log writes in progress, and deletes the old log entries that are no longer
// needed. After an error, except wal.ErrNoSpace, the process must end.
func (p *process) appendLog() error {
	wr := &p.logWriter
	if writes := wr.queue[:wr.writing]; len(writes) > 0 {
		if err := p.log.Append(batches(writes)...); err != nil {
			return fmt.Errorf("append to log: %w", err)
		}
		for i := range writes {
			p.member.expectedLog.written.write(&writes[i].Batch)
			if s := writes[i].Batch.State; s != (raftlog.HardState{}) {
				p.member.expectedLog.writtenState = s
			}
		}
	}
	if wr.truncateBefore > 0 {
		switch err := p.log.TruncateBefore(wr.truncateBefore); {
		case err == nil:
			wr.truncateBefore = 0
		case !errors.Is(err, wal.ErrNoSpace): // otherwise, try again after the next write
			return fmt.Errorf("truncate log: %w", err)
		}
	}
	return nil
}

func (p *process) acknowledgeWrites(done []core.Write) {
	wr := &p.logWriter
	wr.busy = false
	if len(done) > 0 {
		for i := range done {
			p.member.expectedLog.acknowledged.write(&done[i].Batch)
			if s := done[i].Batch.State; s != (raftlog.HardState{}) {
				p.member.expectedLog.acknowledgedState = s
			}
		}
		if slices.ContainsFunc(done, containsConfChange) {
			p.mayCrashSoon(p.member.sim.settings.crashes.storedChange)
		}
		last := done[len(done)-1].Seq
		wr.queue = wr.queue[len(done):]
		p.checkVotes(last)
		p.step(core.Input{Kind: core.InputWritten, Seq: last})
	}
	p.writeNext()
}
