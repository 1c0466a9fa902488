package core

import (
	"testing"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/concord-kv/concord/internal/storage/raftlog"
	"github.com/concord-kv/concord/test/harness/fakereplica"
)

func TestStartCommitsAllChangesButTheLast(t *testing.T) {
	for name, tc := range map[string]struct {
		entries      string // from index 2: c is a configuration change, and a dot a large normal entry
		stored, want uint64
	}{
		"no change":                {"...", 2, 2},
		"one change":               {".c.", 1, 1},
		"joint change":             {".cc", 1, 3},
		"three changes, far apart": {"c...c...c.", 1, 6},
		"first change committed":   {"c..c", 3, 3},
		"all committed":            {"cc.", 4, 4},
	} {
		t.Run(name, func(t *testing.T) {
			batch := raftlog.Batch{State: raftlog.HardState{Term: 1, Commit: tc.stored}}
			for i, kind := range tc.entries {
				e := raftlog.Entry{Index: uint64(i) + 2, Term: 1, Data: make([]byte, 600<<10)}
				if kind == 'c' {
					e.Type, e.Data = uint8(raftpb.EntryConfChangeV2), nil
				}
				batch.Entries = append(batch.Entries, e)
			}
			log := fakereplica.NewLog()
			if err := log.Append(firstBatch, batch); err != nil {
				t.Fatal(err)
			}
			storage, err := newStorage(log, SnapshotInfo{Index: 1, Term: 1}, 0)
			if err != nil {
				t.Fatal(err)
			}
			if state, _, err := storage.InitialState(); err != nil || state.GetCommit() != tc.want {
				t.Errorf("commit index %d (%v), want %d", state.GetCommit(), err, tc.want)
			}
		})
	}
}

func TestLogMustContinueSnapshot(t *testing.T) {
	t.Parallel()
	for snapshot, valid := range map[uint64]bool{9: false, 10: true, 12: true, 13: false} {
		log := fakereplica.NewLogOf(raftlog.Position{Index: 10, Term: 1}, 12, 1, 1)
		if _, err := newStorage(log, SnapshotInfo{Index: snapshot, Term: 1}, 0); (err == nil) != valid {
			t.Errorf("snapshot %d and the entries 11 to 12: error is %v", snapshot, err)
		}
	}
}

func TestStartKeepsStateOfLogOrSnapshotAlone(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		stored   raftlog.HardState
		snapshot SnapshotInfo
		want     raftlog.HardState
	}{
		"vote without a snapshot": {stored: raftlog.HardState{Term: 3, Vote: 2}, want: raftlog.HardState{Term: 3, Vote: 2}},
		"snapshot without a term": {snapshot: SnapshotInfo{Index: 9, Term: 3}, want: raftlog.HardState{Term: 3, Commit: 9}},
	} {
		log := fakereplica.NewLogOf(raftlog.Position{Index: test.snapshot.Index, Term: test.snapshot.Term}, 0)
		log.SetState(test.stored)
		c, err := New(Config{ID: 1, Log: log, Snapshot: test.snapshot})
		if err != nil {
			t.Fatal(err)
		}
		if got := c.writes.hardState; got != test.want {
			t.Errorf("%s: the member starts with %+v, want %+v", name, got, test.want)
		}
	}
}

func TestCachedEntriesRespectLimits(t *testing.T) {
	t.Parallel()
	s := newStorageTest(t, 1<<20)
	s.write(2, 100, 2, 3, 4)
	for maxBytes, want := range map[uint64]int{0: 1, 300: 2, 1000: 3} {
		if got, err := s.Entries(2, 5, maxBytes); len(got) != want || err != nil {
			t.Errorf("got %d entries for %d bytes (%v), want %d", len(got), maxBytes, err, want)
		}
	}
	s.returnsOneEntry = true
	if got, err := s.Entries(2, 5, 1000); len(got) != 1 || err != nil {
		t.Errorf("got %d entries for a rationed follower (%v), want 1", len(got), err)
	}
	for _, hi := range []uint64{2, 6} {
		if _, err := s.Entries(2, hi, 1000); err != raft.ErrUnavailable {
			t.Errorf("read the entries 2 to %d: error is %v, want %v", hi-1, err, raft.ErrUnavailable)
		}
	}
}

func TestEvictedEntriesAreReleased(t *testing.T) {
	t.Parallel()
	s := newStorageTest(t, 1)
	for i := range uint64(100) {
		s.append(testEntries(2, 10, 2+i))
	}
	if n := len(s.cache); n > 2 {
		t.Errorf("the cache refers to %d entries, want at most 2", n)
	}
}

func TestEntryOutsideOfLogStopsMember(t *testing.T) {
	t.Parallel()
	checkStops(t, "an entry replaces the snapshot", func() { newStorageTest(t, 1).append(testEntries(2, 0, 1)) })
	checkStops(t, "an entry follows a gap", func() { newStorageTest(t, 1).append(testEntries(2, 0, 3)) })
}

func TestEntriesOfEarlierProcessHaveNoSize(t *testing.T) {
	t.Parallel()
	s, err := newStorage(fakereplica.NewLogOf(raftlog.Position{}, 2, 1, 1), SnapshotInfo{}, 0)
	if err != nil {
		t.Fatal(err)
	}
	if got := s.bytesFrom(1); got != 0 {
		t.Errorf("bytesFrom(1) is %d, want 0", got)
	}
}

// A member rejects a snapshot whose configuration does not contain it.
func TestNewMemberCausesNewSnapshot(t *testing.T) {
	t.Parallel()
	c := newFollower(t, Options{})
	commitChangeOn(t, c, changeOf(raftpb.ConfChangeAddLearnerNode, 4))
	c.Step(Input{Kind: InputApplied, Applied: &Applied{Index: 2, ConfChanged: true}})
	if _, err := c.storage.Snapshot(); err != raft.ErrSnapshotTemporarilyUnavailable {
		t.Errorf("error is %v, want %v", err, raft.ErrSnapshotTemporarilyUnavailable)
	}
	if !startsSnapshot(finishWrites(t, c)) {
		t.Error("no snapshot starts")
	}
}

func TestLogMustContainCommittedEntries(t *testing.T) {
	t.Parallel()
	if _, err := newStorage(fakereplica.NewLogOf(raftlog.Position{}, 3, 1, 1), SnapshotInfo{}, 0); err == nil {
		t.Error("a log with 2 entries and the commit index 3 is accepted")
	}
}

// With too large a size, the leader would not keep the entries for a slow follower.
func TestCompactionKeepsSizesOfRemainingEntries(t *testing.T) {
	t.Parallel()
	s := newStorageTest(t, 1<<30)
	for i := range uint64(8) {
		s.append(testEntries(2, 64<<10, 2+i))
	}
	want := s.bytesFrom(6)
	for _, first := range []uint64{5, 3} {
		if err := s.compact(first); err != nil || s.first != 5 || s.bytesFrom(6) != want {
			t.Errorf("compact(%d): first index %d and %d bytes (%v), want 5 and %d", first, s.first, s.bytesFrom(6), err, want)
		}
	}
}
