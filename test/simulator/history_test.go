package simulator

import (
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"
)

// TestClientHistoryFindsStaleRead checks that a read must not return a value that was overwritten
// before the read. During the write, both values are correct.
func TestClientHistoryFindsStaleRead(t *testing.T) {
	reportsRead := func(readAt int64) (found bool) {
		defer func() { found = recover() != nil }()
		h := newClientHistory(10)
		h.record(1, registerInput{kind: opPut, key: "k", value: "a"}, 1)(registerOutput{}, 2)
		write := h.record(1, registerInput{kind: opPut, key: "k", value: "b"}, 3)
		h.record(3, registerInput{kind: opSwap, key: "k", value: "c", expected: "x"}, 3)(registerOutput{failed: true}, 4)
		read := h.record(2, registerInput{kind: opGet, key: "k"}, readAt)
		write(registerOutput{}, 5)
		read(registerOutput{value: "a"}, readAt+1)
		h.check(time.Minute)
		return false
	}
	if reportsRead(4) {
		t.Error("a read during a write was reported as stale")
	}
	if !reportsRead(6) {
		t.Error("a stale read was not reported")
	}
}

// TestRaftHistoryFindsViolations checks that each invariant reports its violation.
func TestRaftHistoryFindsViolations(t *testing.T) {
	cases := map[string]func(h *raftHistory){
		"two leaders in a term": func(h *raftHistory) { h.recordLeader(1, 5); h.recordLeader(2, 5) },
		"two votes in a term":   func(h *raftHistory) { h.recordVote(1, 5, 2); h.recordVote(1, 5, 3) },
		"different entries with one ID": func(h *raftHistory) {
			h.recordEntry(1, entryID{1, 1}, entryContent{1, 0})
			h.recordEntry(2, entryID{1, 1}, entryContent{2, 0})
		},
		"commit of an unknown entry": func(h *raftHistory) { h.recordCommit(1, entryID{1, 1}) },
		"commit after a gap": func(h *raftHistory) {
			h.recordEntry(1, entryID{2, 1}, entryContent{})
			h.recordCommit(1, entryID{2, 1})
		},
		"different state hashes": func(h *raftHistory) { commit(h, 1); h.recordStateHash(1, 1, 7); h.recordStateHash(2, 1, 8) },
		"different results":      func(h *raftHistory) { commit(h, 1); h.recordResults(1, 1, 7); h.recordResults(2, 1, 8) },
		"apply before commit":    func(h *raftHistory) { h.recordStateHash(1, 1, 7) },
		"commit of another entry": func(h *raftHistory) {
			commit(h, 1)
			h.recordEntry(2, entryID{1, 2}, entryContent{})
			h.recordCommit(2, entryID{1, 2})
		},
		"decreasing cluster time": func(h *raftHistory) { commit(h, 1); commit(h, 2); h.recordTime(1, 1, 9); h.recordTime(1, 2, 8) },
	}
	for name, violateInvariant := range cases {
		t.Run(name, func(t *testing.T) {
			defer func() {
				if _, ok := recover().(violation); !ok {
					t.Error("no violation was reported")
				}
			}()
			violateInvariant(newRaftHistory())
		})
	}
}

// A leader must have the entries that earlier terms have committed, but not those of later terms.
func TestLeaderCompleteness(t *testing.T) {
	for term, wantViolation := range map[uint64]bool{2: false, 4: true} {
		sim := new(simulation)
		sim.raft = newRaftHistory()
		commit(sim.raft, 1)
		sim.raft.recordEntry(2, entryID{2, 3}, entryContent{})
		sim.raft.recordCommit(2, entryID{2, 3})
		sim.raft.commits[3] = 2
		sim.raft.recordVote(1, term, 1)
		func() {
			defer func() {
				if r := recover(); (r != nil) != wantViolation {
					t.Errorf("a leader of term %d without an entry of term 3: got %v", term, r)
				}
			}()
			(&member{sim: sim, id: 1}).checkLeader(term)
		}()
	}
}

func TestStartCommitPrecedesAtMostOneChange(t *testing.T) {
	for commit, wantViolation := range map[uint64]bool{1: true, 2: false, 4: false} {
		m := &member{sim: new(simulation)}
		m.sim.raft = newRaftHistory()
		m.sim.raft.confChanges = map[entryID]*raftpb.ConfChangeV2{{2, 1}: {}, {3, 1}: {}, {4, 2}: {}} // a leader has replaced entry 3
		m.expectedLog.written = logTerms{first: 1, terms: []uint64{1, 1, 2, 2}}
		func() {
			defer func() {
				if r := recover(); (r != nil) != wantViolation {
					t.Errorf("a start with the commit index %d: got %v", commit, r)
				}
			}()
			m.checkStartCommit(commit)
		}()
	}
}

func commit(h *raftHistory, index uint64) {
	h.recordEntry(1, entryID{index, 1}, entryContent{})
	h.recordCommit(1, entryID{index, 1})
}

func TestFirstLostEntry(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name              string
		issued, recovered []uint64
		want              uint64
	}{
		{"complete", []uint64{1, 2, 2}, []uint64{1, 2, 2}, 0},
		{"last entry lost", []uint64{1, 2, 2}, []uint64{1, 2}, 3},
		{"entry with an older term", []uint64{1, 2, 2}, []uint64{1, 1, 1}, 2},
		{"replacement not written", []uint64{1, 3, 3}, []uint64{1, 2, 2}, 0},
		{"only the first of two new entries written", []uint64{1, 3, 3}, []uint64{1, 3}, 0},
		{"old entries lost before the replacement", []uint64{1, 3, 3}, []uint64{1}, 2},
	} {
		l := expectedLog{acknowledged: logTerms{1, []uint64{1, 2, 2}}, issued: logTerms{1, c.issued}}
		if got := l.firstLost(&logTerms{1, c.recovered}); got != c.want {
			t.Errorf("%s: the first lost entry is %d, want %d", c.name, got, c.want)
		}
	}
}
