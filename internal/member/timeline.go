package member

import (
	"io"
	"sync"
	"time"

	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

// maxTimelineTerms is how many Raft terms a [timeline] remembers for mapping past times to
// revisions.
const maxTimelineTerms = 64

// timeline wraps the state machine to answer questions such as "which revision was current five
// minutes ago?". The clock that stamps log entries stands still between Raft terms, so timeline
// measures those pauses with the local clock.
type timeline struct {
	replica.Machine

	// Set by newTimeline, then read only.
	state       *machine.Machine
	currentTerm func() uint64
	caughtUp    func() bool // false while the applied entries may have old timestamps
	opened      time.Time

	// last is the position of the last applied log entry. Only the goroutine that applies entries
	// uses it.
	last replica.Position

	mu    sync.Mutex
	terms []termClock // oldest first; never empty
}

// termClock relates the timestamps of the log entries of one Raft term to this member's local
// clock.
type termClock struct {
	// These fields hold the store's timestamp and revision from just before the first applied entry
	// of this term.
	start    kv.Time
	revision kv.Revision
	// offset estimates how far the local clock is ahead of the timestamps in log entries. A delayed
	// entry makes the difference look too large, so offset is the smallest difference seen.
	offset   kv.Time
	measured bool // offset is valid
}

func newTimeline(m replica.Machine, state *machine.Machine, currentTerm func() uint64, caughtUp func() bool) *timeline {
	return &timeline{Machine: m, state: state, currentTerm: currentTerm, caughtUp: caughtUp, opened: time.Now(), terms: make([]termClock, 1)}
}

func (l *timeline) Apply(at replica.Position, commands [][]byte, results []any) {
	l.record(at)
	l.Machine.Apply(at, commands, results)
}

func (l *timeline) ApplyMembers(at replica.Position, change []byte) any {
	l.record(at)
	return l.Machine.ApplyMembers(at, change)
}

// Restore restores the state machine from a snapshot. It forgets the recorded start times of all
// Raft terms, because a snapshot does not show when its terms have started.
func (l *timeline) Restore(r io.Reader) error {
	if err := l.Machine.Restore(r); err != nil {
		return err
	}
	s := l.state.Status()
	l.mu.Lock()
	defer l.mu.Unlock()
	l.last = replica.Position{}
	l.terms = []termClock{{start: s.Time, revision: s.Revision}}
	return nil
}

func (l *timeline) record(at replica.Position) {
	last := l.last
	l.last = at
	if at.Term != last.Term {
		s := l.state.Status()
		l.mu.Lock()
		l.terms = append(l.terms[max(0, len(l.terms)-maxTimelineTerms+1):], termClock{start: s.Time, revision: s.Revision})
		l.mu.Unlock()
	} else if at.Now == last.Now {
		return
	}
	// Skip log entries that may be old, such as those applied while catching up. The code below
	// measures the offset between the entry's timestamp and the local clock, which needs a fresh
	// entry.
	if at.Now == 0 || !l.caughtUp() || at.Term != l.currentTerm() {
		return
	}
	offset := kv.Time(time.Since(l.opened).Milliseconds() - at.Now)
	l.mu.Lock()
	defer l.mu.Unlock()
	if term := &l.terms[len(l.terms)-1]; !term.measured || offset < term.offset {
		term.offset = offset
		term.measured = true
	}
}

// revisionAt returns the revision that was current at a past time, or 0 if it is unknown or
// compacted. To look back five minutes, subtract five minutes from the current [kv.Time].
func (l *timeline) revisionAt(t kv.Time) kv.Revision {
	term, t, known := l.find(t)
	rev := l.state.RevisionAt(t)
	switch {
	case !known && rev != term.revision:
		return 0 // the moment is between t and term.start, and keys were written in this interval
	case t == term.start:
		rev = term.revision
	case t > term.start:
		rev = max(rev, term.revision) // the state machine has only samples of the revisions
	}
	if rev < l.state.CompactRevision() {
		return 0
	}
	return rev
}

// find returns the Raft term and the log timestamp that correspond to the past time t; see
// [timeline.revisionAt].
//
// Log timestamps stand still between two terms, so find must know how long each such pause has
// lasted. If it does not, known is false and the timestamp is only a lower bound.
func (l *timeline) find(t kv.Time) (_ termClock, _ kv.Time, known bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for i := len(l.terms) - 1; ; i-- {
		term := l.terms[i]
		if t >= term.start {
			return term, t, true
		}
		if i == 0 || !term.measured || !l.terms[i-1].measured {
			return term, t, false
		}
		// The clock for log timestamps stood still between the previous Raft term and this one.
		// Correct t by the length of that pause, which is the difference between the two terms'
		// clock offsets.
		t += max(0, term.offset-l.terms[i-1].offset)
		if t >= term.start {
			// The requested time falls between two Raft terms. Use the start of the later term.
			return term, term.start, true
		}
	}
}
