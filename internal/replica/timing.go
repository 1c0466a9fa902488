package replica

import (
	"sync"
	"time"
)

// Timing contains the times at which a proposal or log entry reached each stage on this
// member. Unknown times are zero.
type Timing struct {
	// Queued is the time at which the Raft loop accepted the proposal. If the Timing describes a
	// log entry, it is the time at which the entry was queued for writing.
	Queued time.Time
	// Logged is the time at which the entry became durable on this member.
	Logged time.Time
	// Committed is when this member learned that the entry was committed.
	Committed time.Time
	// Applied is when the entry was applied on this member.
	Applied time.Time
}

// After returns how long after start a log entry was queued, logged, committed and applied. A
// result is 0 if the time of that stage is unknown, and otherwise at least 1 ns.
func (t *Timing) After(start time.Time) (queued, logged, committed, applied time.Duration) {
	after := func(at time.Time) time.Duration {
		if at.IsZero() {
			return 0
		}
		return max(at.Sub(start), 1)
	}
	return after(t.Queued), after(t.Logged), after(t.Committed), after(t.Applied)
}

// SetTiming enables or disables the recording of the times in [Timing]. The recording
// costs a few clock reads per group of proposals.
func (r *Replica) SetTiming(on bool) { r.proposals.timed.Store(on) }

// now returns the current time, or the zero time if times are not recorded.
func (p *proposals) now() time.Time {
	if !p.timed.Load() {
		return time.Time{}
	}
	return time.Now()
}

// recordedWrites is the number of recent log writes whose timestamps are kept. A write's timestamps
// are needed until its entries are applied. That usually happens within the next 256 writes.
const recordedWrites = 256

// EntryTimes records when recent log entries were queued for writing, became durable and were
// committed. The zero value is ready for use.
type EntryTimes struct {
	mu     sync.Mutex
	writes [recordedWrites]struct { // a ring buffer
		lastIndex       uint64
		queued, durable time.Time
	}
	count int // number of writes ever added

	committed time.Time // of the current task; owned by the goroutine that applies
}

// Of returns the timing of the log entry at index. The result is zero if timing is disabled; see
// [Replica.SetTiming]. Only [Machine.Apply] and [Machine.ApplyMembers] may call this method, and
// only for the entry that they apply.
func (t *EntryTimes) Of(index uint64) Timing {
	if t.committed.IsZero() {
		return Timing{}
	}
	queued, durable := t.write(index)
	return Timing{Queued: queued, Logged: durable, Committed: t.committed}
}

func (t *EntryTimes) add(writes []logWork, durable time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for i := range writes {
		entries := writes[i].write.Batch.Entries
		if len(entries) == 0 {
			continue
		}
		w := &t.writes[t.count%recordedWrites]
		w.lastIndex = entries[len(entries)-1].Index
		w.queued = writes[i].queued
		w.durable = durable
		t.count++
	}
}

// write returns two times for the log write that contained the given index: when the write was
// queued, and when it became durable. Only recent writes are remembered; for older ones, both times
// are zero.
func (t *EntryTimes) write(index uint64) (queued, durable time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for i := t.count - 1; i >= 0 && i >= t.count-recordedWrites; i-- {
		w := &t.writes[i%recordedWrites]
		if w.lastIndex < index {
			return queued, durable
		}
		queued, durable = w.queued, w.durable
	}
	if t.count > recordedWrites {
		return time.Time{}, time.Time{} // an older write may have contained the entry
	}
	return queued, durable
}
