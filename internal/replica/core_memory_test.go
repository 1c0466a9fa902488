package replica

import "testing"

// A paused member receives a second snapshot while the write for the first one runs.
func TestSecondSnapshotWhilePaused(t *testing.T) {
	t.Parallel()
	c, _, first := twoSnapshots(t)
	c.state.Paused = true // without a limit, checkPause does not change it
	c.Step(first)
	writes := c.Take().Writes
	if len(writes) != 1 || !writes[0].Batch.Reset {
		t.Fatalf("writes are %+v, want one that resets the log", writes)
	}
	second := first.Snapshot
	second.Index += 8
	c.Step(receivedSnapshot(c, second.Term, second))
	c.Take()
	c.Step(Input{Kind: InputWritten, Seq: writes[0].Seq})
	finishWrites(t, c)
	finishWrites(t, c)
	if got := c.storage.snapshot.Index; got != second.Index {
		t.Errorf("the member continues with snapshot %d, want %d", got, second.Index)
	}
}
