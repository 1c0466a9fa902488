package fakereplica

import (
	"fmt"
	"slices"
	"sync"

	"github.com/concord-kv/concord/internal/storage/raftlog"
)

// Log is a replica.Log in memory. It checks the order of entries, terms and votes.
type Log struct {
	mu           sync.Mutex
	beforeAppend func() error // may be nil
	first        uint64
	baseTerm     uint64 // of the entry before first
	entries      []raftlog.Entry
	state        raftlog.HardState
}

func NewLog() *Log { return &Log{first: 1} }

func (l *Log) SetBeforeAppend(f func() error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.beforeAppend = f
}

func (l *Log) State() raftlog.HardState { l.mu.Lock(); defer l.mu.Unlock(); return l.state }
func (l *Log) FirstIndex() uint64       { l.mu.Lock(); defer l.mu.Unlock(); return l.first }
func (l *Log) LastIndex() uint64        { l.mu.Lock(); defer l.mu.Unlock(); return l.last() }
func (l *Log) last() uint64             { return l.first + uint64(len(l.entries)) - 1 }

// SetState replaces the hard state without the checks of Append.
func (l *Log) SetState(s raftlog.HardState) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.state = s
}

func (l *Log) Term(i uint64) (uint64, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if i+1 == l.first {
		return l.baseTerm, nil
	}
	if i < l.first || i > l.last() {
		return 0, fmt.Errorf("read term of entry %d: the log has entries %d to %d", i, l.first, l.last())
	}
	return l.entries[i-l.first].Term, nil
}

func (l *Log) Entries(lo, hi uint64, maxBytes int64) (out []raftlog.Entry, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if lo < l.first || hi > l.last()+1 || lo >= hi {
		return nil, fmt.Errorf("read entries %d to %d: the log has entries %d to %d", lo, hi-1, l.first, l.last())
	}
	for _, e := range l.entries[lo-l.first : hi-l.first] {
		maxBytes -= int64(len(e.Data))
		if maxBytes < 0 && len(out) > 0 {
			break
		}
		out = append(out, e)
	}
	return out, nil
}

func (l *Log) Append(batches ...raftlog.Batch) error {
	l.mu.Lock()
	beforeAppend := l.beforeAppend
	l.mu.Unlock()
	if beforeAppend != nil {
		if err := beforeAppend(); err != nil {
			return err
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, b := range batches {
		if b.Reset {
			l.entries, l.first, l.baseTerm = nil, b.Snapshot.Index+1, b.Snapshot.Term
		}
		if len(b.Entries) > 0 {
			from := b.Entries[0].Index
			if from < l.first || from > l.last()+1 {
				return fmt.Errorf("append entry %d: the log has entries %d to %d", from, l.first, l.last())
			}
			if from <= l.last() {
				l.entries = slices.Clone(l.entries[:from-l.first])
			}
			l.entries = append(l.entries, b.Entries...)
		}
		if b.State != (raftlog.HardState{}) {
			changesVote := b.State.Term == l.state.Term && l.state.Vote != 0 && b.State.Vote != l.state.Vote
			if b.State.Term < l.state.Term || changesVote {
				return fmt.Errorf("invalid change of the hard state from %+v to %+v", l.state, b.State)
			}
			l.state = b.State
		}
	}
	return nil
}

func (l *Log) TruncateBefore(i uint64) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if i > l.first {
		l.baseTerm = l.entries[i-l.first-1].Term
		l.entries = slices.Clone(l.entries[i-l.first:])
		l.first = i
	}
	return nil
}

// NewLogOf returns a log that starts after base, and has one entry for each of the terms.
func NewLogOf(base raftlog.Position, commit uint64, terms ...uint64) *Log {
	log := &Log{first: base.Index + 1, baseTerm: base.Term, state: raftlog.HardState{Term: base.Term, Commit: commit}}
	for i, term := range terms {
		log.entries = append(log.entries, raftlog.Entry{Index: log.first + uint64(i), Term: term})
		log.state.Term = term
	}
	return log
}

// RecentLog is a log in memory that retains only the last 2,048 to 4,096 entries.
type RecentLog struct{ Log }

func (l *RecentLog) Append(batches ...raftlog.Batch) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, b := range batches {
		if b.Reset {
			l.first, l.baseTerm, l.state = b.Snapshot.Index+1, b.Snapshot.Term, b.State
		}
		l.entries = append(l.entries, b.Entries...)
	}
	if len(l.entries) > 4096 {
		n := len(l.entries) - 2048
		l.first += uint64(n)
		l.entries = append([]raftlog.Entry(nil), l.entries[n:]...)
	}
	return nil
}
