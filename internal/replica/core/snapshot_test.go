package core

import (
	"testing"
	"time"
)

// A former leader has an uncommitted entry at the index of a snapshot that it receives. It crashes
// after it has stored the snapshot, and before it has reset its log.
func TestReceivedSnapshotOverConflictingLog(t *testing.T) {
	s := newSimulation(t, 1, 3, Options{})
	s.lossless = true
	s.run(3 * time.Second)
	old := s.find(Leader)
	old.propose("common")
	s.run(time.Second)
	for _, m := range s.members {
		if m != old {
			m.crash()
		}
	}
	old.propose("uncommitted")
	s.run(50 * time.Millisecond)
	old.crash()
	for _, m := range s.members {
		if m != old {
			m.start()
		}
	}
	s.run(5 * time.Second)
	leader := s.find(Leader)
	index := leader.core.state.Applied
	leader.step(Input{Kind: InputTakeSnapshot}) // as FreeDiskSpace does, after damage or on a full disk
	s.run(time.Second)
	leader.step(Input{Kind: InputSnapshotsRemoved, Index: index})
	s.run(time.Second)

	old.start()
	for i := 0; old.snaps.List()[0].Index != index; i++ {
		if i > 3_000_000 {
			t.Fatal("no snapshot was received")
		}
		s.run(10 * time.Microsecond)
	}
	old.crash()
	term, _ := old.log.Term(index)
	t.Logf("snapshot %d has term %d, the log entry has term %d", index, old.snaps.List()[0].Term, term)
	old.start()
	events := s.seq
	for range 5 {
		leader.propose(time.Duration(s.now).String())
		s.run(time.Second)
	}
	if st := old.core.state; st.Applied < leader.core.state.Applied || st.LostIndex != 0 {
		t.Errorf("after 5 s and %d events the member has applied %d of %d entries, LostIndex %d",
			s.seq-events, st.Applied, leader.core.state.Applied, st.LostIndex)
	}
}

// raft repeats its request with each heartbeat. A second snapshot would truncate the log up to the
// first one, before the scheduled backups have uploaded these entries.
func TestRepeatedRequestTakesOneSnapshot(t *testing.T) {
	t.Parallel()
	c, created, _ := twoSnapshots(t)
	c.storage.snapshotRequested = true
	if !c.beginSnapshotIfDue() {
		t.Fatal("the first request starts no snapshot")
	}
	c.storage.snapshotRequested = true
	c.snapshotCreated(created.Snapshot, created.Index)
	if c.beginSnapshotIfDue() {
		t.Error("a request during a snapshot starts a second one")
	}
}

// Two snapshots can have the same index if voters have returned to old copies of their disks.
func TestLogContinuesWithTermOfInstalledSnapshot(t *testing.T) {
	t.Parallel()
	c, _, first := twoSnapshots(t)
	second := first.Snapshot
	second.Term++
	c.Step(first)
	c.Step(receivedSnapshot(c, second.Term, second))
	finishWrites(t, c)
	if got := lastEntry(t, c); got.Index != second.Index || got.Term != second.Term {
		t.Errorf("the log ends at %+v, want entry %d of term %d", got, second.Index, second.Term)
	}
}
