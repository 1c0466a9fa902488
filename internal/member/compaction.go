package member

import (
	"math"
	"time"

	"github.com/concord-kv/concord/internal/member/leader/compaction"
	"github.com/concord-kv/concord/internal/member/memlimit"
	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

// Compaction defines how much history this member retains while it is the leader. The zero value
// retains all history. Package concord documents the fields.
type Compaction struct {
	Age       time.Duration
	Revisions int64
}

// compactor returns the scheduler that deletes old history in the background, or nil if all history
// is retained.
func (n *Node) compactor(l leader) *compaction.Scheduler {
	cfg := compaction.Config{
		Leader:        l,
		History:       limitedHistory{Machine: n.machine, memory: n.memory, replica: n.replica},
		Encode:        machine.EncodeCompact,
		Logger:        n.log,
		OldestWatched: n.watches.OldestUnread,
		Wake:          n.memoryScarce,
	}
	if c := n.cfg.Compaction; c != nil {
		cfg.History = configuredHistory{Machine: n.machine, retain: *c}
		cfg.OldestWatched = nil
		switch {
		case c.Age > 0:
			// A compaction may be late by a tenth of the age. Half of that is for the samples.
			cfg.Interval = min(c.Age, time.Hour) / 20
		case c.Revisions > 0:
			cfg.Interval = 5 * time.Minute
		default:
			return nil
		}
	}
	return compaction.New(cfg)
}

// configuredHistory implements [compaction.History]. Its limits for the retained history come from
// the configuration of this member.
type configuredHistory struct {
	*machine.Machine
	retain Compaction
}

func (h configuredHistory) Retention() (age time.Duration, bytes int64) {
	return h.retain.Age, math.MaxInt64
}

func (h configuredHistory) RevisionAt(t kv.Time) kv.Revision {
	if h.retain.Revisions > 0 {
		return max(0, h.Status().Revision-kv.Revision(h.retain.Revisions))
	}
	return h.Machine.RevisionAt(t)
}

// limitedHistory implements [compaction.History]. Its limits for the retained history come from the
// cluster settings, and are reduced when little memory is free.
type limitedHistory struct {
	*machine.Machine
	memory  *memlimit.Monitor
	replica *replica.Replica
}

func (h limitedHistory) Retention() (age time.Duration, bytes int64) {
	age, bytes = h.Machine.Retention()
	s := h.Status()
	room := h.replica.Status().PausedRoom // of a voter that is paused for lack of memory, or 0
	liveShare := float64(s.LiveBytes) / float64(max(s.LiveBytes+s.HistoryBytes, 1))
	exceedsRoom := room > 0 && s.MemoryBytes > room
	fitsWithoutHistory := liveShare*float64(s.MemoryBytes) < float64(room)
	if exceedsRoom && fitsWithoutHistory { // a complete compaction lets that voter return
		return age, 0
	}
	return age, h.memory.MaxHistory(bytes, s.HistoryBytes)
}
