package replica

import "testing"

// The other voters have returned to old copies of their disks, and this member has removed the entries that differ.
func TestLostWritesInRemovedEntries(t *testing.T) {
	t.Parallel()
	c, _, received := twoSnapshots(t)
	c.Step(received)
	finishWrites(t, c)
	snapshot := received.Snapshot
	c.Step(Input{Kind: InputApplied, Applied: &Applied{Index: snapshot.Index}})
	removed := LogPosition{Index: snapshot.Index - 2, Term: snapshot.Term}

	deliver(t, c, 2, appendMessage(removed, snapshot.Term+1))
	if c.state.LostIndex != 0 {
		t.Fatalf("LostIndex is %d after a late message of a correct leader, want 0", c.state.LostIndex)
	}
	deliver(t, c, 2, appendMessage(removed, snapshot.Term+1, []byte{0}))
	if want := removed.Index + 1; c.state.LostIndex != want {
		t.Errorf("LostIndex is %d, want %d", c.state.LostIndex, want)
	}
}
