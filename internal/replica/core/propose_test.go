package core

import "testing"

// With many callers and near members, a few small commands wait for the previous commit, but large
// or many commands do not.
func TestLargeCommandsDoNotWaitForTheCommit(t *testing.T) {
	c := &Core{options: Options{MaxEntryBytes: 1 << 20}}
	for _, test := range []struct {
		uncommitted int
		count       int
		bytes       int64
		want        bool
	}{
		{0, 1, 100, true},
		{1, 1, 100, false},
		{1, 1, largeEntry, true},
		{2, 1, largeEntry, false},
		{1, 50, 100, true},
		{2, 50, 100, false},
	} {
		c.flow.forwards = pipeline{batches: make([]sentBatch, test.uncommitted), load: 100}
		if got := c.mayStartBatch(test.count, test.bytes); got != test.want {
			t.Errorf("%+v: got %t", test, got)
		}
	}
}

func TestLeaderTakesNoCommandsDuringTransfer(t *testing.T) {
	t.Parallel()
	s, leader, followers := newIdleCluster(t, 3)
	followers[0].cutOff()
	leader.step(Input{Kind: InputTransferLeader, Peer: followers[0].id})
	isReady := func() bool { return leader.core.ReadyForGroup(1, 10) }
	if isReady() {
		t.Error("the leader takes commands that it cannot propose")
	}
	s.runUntil("the leader takes commands after the failed transfer", isReady)
}
