package simulator

import (
	"go.etcd.io/raft/v3/raftpb"

	"github.com/concord-kv/concord/internal/storage/raftlog"
	"github.com/concord-kv/concord/internal/storage/wal"
)

// expectedLog describes the content that the log of a member must have.
type expectedLog struct {
	// These fields hold the terms of the log entries at three stages:
	//   - issued: Raft has requested the write.
	//   - written: the entry is on disk.
	//   - acknowledged: Raft has been told that it is on disk.
	issued, written, acknowledged logTerms
	// writtenState is the last Raft hard state that was written to the disk. acknowledgedState is
	// the last one whose write was confirmed to core.Core.
	acknowledgedState, writtenState raftlog.HardState
	// startSnapshot is the index of the snapshot from which the member has last started.
	startSnapshot uint64
	// conf is the member's current Raft configuration. outputConf is the configuration that it had
	// at its previous core.Output.
	conf, outputConf *raftpb.ConfState
}

// logTerms contains the terms of consecutive log entries. The field first is the first index.
type logTerms struct {
	first uint64
	terms []uint64
}

func (t *logTerms) last() uint64 { return t.end() - 1 }

// end returns the index after the last entry.
func (t *logTerms) end() uint64 { return t.first + uint64(len(t.terms)) }

func (t *logTerms) termAt(i uint64) (term uint64, ok bool) {
	if i < t.first || i >= t.end() {
		return 0, false
	}
	return t.terms[i-t.first], true
}

// write updates the recorded terms, so that they match the log after the batch b is written.
func (t *logTerms) write(b *raftlog.Batch) {
	if b.Reset {
		*t = logTerms{first: b.Snapshot.Index, terms: append(t.terms[:0], b.Snapshot.Term)}
	}
	if len(b.Entries) == 0 {
		return
	}
	from := b.Entries[0].Index
	if from < t.first || from > t.end() {
		violate("a write starts at index %d, but the log contains entries %d to %d", from, t.first, t.last())
	}
	t.terms = t.terms[:from-t.first]
	for i := range b.Entries {
		t.terms = append(t.terms, b.Entries[i].Term)
	}
}

func (t *logTerms) copyFrom(o *logTerms) { t.first, t.terms = o.first, append(t.terms[:0], o.terms...) }

// checkRecoveredLog reports a violation if the log has lost acknowledged data in a restart.
func (m *member) checkRecoveredLog(p *process) {
	have, acked := p.log.State(), m.expectedLog.acknowledgedState
	if have.Term < acked.Term || have.Commit < acked.Commit || have.Term == acked.Term && acked.Vote != 0 && have.Vote != acked.Vote {
		violate("%s lost its hard state: acknowledged %+v, recovered %+v", m, acked, have)
	}
	var recovered logTerms
	recovered.readLog(p.log)
	if i := m.expectedLog.firstLost(&recovered); i != 0 {
		want, _ := m.expectedLog.acknowledged.termAt(i)
		violate("%s lost entry %d of term %d, which its disk had acknowledged (log %d-%d)", m, i, want, recovered.first, recovered.last())
	}
	m.expectedLog.issued.copyFrom(&recovered)
	m.expectedLog.written.copyFrom(&recovered)
	m.expectedLog.acknowledged.copyFrom(&recovered)
	m.expectedLog.acknowledgedState, m.expectedLog.writtenState = have, have
}

// firstLost returns the index of the first acknowledged entry that the recovered log has lost,
// or 0.
func (l *expectedLog) firstLost(recovered *logTerms) uint64 {
	for i := max(l.acknowledged.first, recovered.first); i < l.acknowledged.end(); i++ {
		want, _ := l.acknowledged.termAt(i)
		got, ok := recovered.termAt(i)
		issued, wrote := l.issued.termAt(i)
		switch {
		case ok && got == want:
		case ok && got > want, ok == wrote && got == issued:
			// This is no data loss: a newer leader has overwritten the end of the log. The new
			// entries reached the disk, but were not acknowledged yet.
			return 0
		default:
			return i
		}
	}
	return 0
}

// readLog sets t to the terms of the log entries on disk. This includes the entry before the first
// one, if its term is known.
func (t *logTerms) readLog(l *wal.Log) {
	t.first, t.terms = l.FirstIndex(), t.terms[:0]
	if t.first > 0 {
		if _, err := l.Term(t.first - 1); err == nil {
			t.first--
		}
	}
	for i := t.first; i <= l.LastIndex(); i++ {
		term, err := l.Term(i)
		if err != nil {
			violate("cannot read the term of entry %d: %v", i, err)
		}
		t.terms = append(t.terms, term)
	}
}
