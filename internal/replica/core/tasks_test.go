package core

import (
	"testing"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

// commitChangeOn makes the follower c store and commit one more entry, and returns the new tasks.
func commitChangeOn(t *testing.T, c *Core, change *raftpb.ConfChangeV2) []Task {
	t.Helper()
	data, err := proto.Marshal(change)
	if err != nil {
		t.Fatal(err)
	}
	m := appendMessage(lastEntry(t, c), 2, data)
	m.Entries[0].Type = raftpb.EntryConfChangeV2.Enum()
	m.Commit = m.Entries[0].Index
	return deliver(t, c, 2, m)
}

// checkStops checks that do violates an invariant, which stops the member.
func checkStops(t *testing.T, what string, do func()) {
	t.Helper()
	defer func() {
		t.Helper()
		if message, _ := recover().(string); message == "" {
			t.Errorf("%s: no invariant has stopped the member", what)
		}
	}()
	do()
}

func TestChangeTakesEffectWithResultOfItsOwnTask(t *testing.T) {
	t.Parallel()
	c := newFollowerInTerm2(t, Options{})
	deliver(t, c, 2, appendMessage(lastEntry(t, c), 2))
	commitChangeOn(t, c, changeOf(raftpb.ConfChangeAddNode, 4))
	c.Step(Input{Kind: InputApplied, Applied: &Applied{Index: 5}})
	deliver(t, c, 2, appendMessage(lastEntry(t, c), 2, nil))
	if tasks := deliver(t, c, 2, appendMessage(lastEntry(t, c), 2)); len(tasks) != 0 {
		t.Errorf("the tasks %+v start before the result of the change", tasks)
	}
	c.Step(Input{Kind: InputApplied, Applied: &Applied{Index: 6, ConfChanged: true}})
	if !c.conf.isVoter(4) {
		t.Errorf("the configuration %v lacks the new voter", c.conf.state)
	}
}

// Otherwise the snapshot would combine the new state with the old configuration.
func TestNoSnapshotWhileChangeIsApplied(t *testing.T) {
	t.Parallel()
	c := newFollower(t, Options{})
	commitChangeOn(t, c, changeOf(raftpb.ConfChangeAddNode, 4))
	c.Step(Input{Kind: InputTakeSnapshot})
	if startsSnapshot(finishWrites(t, c)) {
		t.Error("a snapshot starts during the change")
	}
	c.Step(Input{Kind: InputApplied, Applied: &Applied{Index: 2, ConfChanged: true}})
	if tasks := finishWrites(t, c); len(tasks) != 1 || len(tasks[0].TakeSnapshot.GetVoters()) != 4 {
		t.Errorf("tasks are %+v, want a snapshot with four voters", tasks)
	}
}

// Otherwise the snapshot would combine the old state with the new configuration.
func TestNoSnapshotWhileReceivedOneWaits(t *testing.T) {
	t.Parallel()
	c, _, received := twoSnapshots(t)
	c.Step(received)
	write := c.Take().Writes[0]
	pause(c)
	c.Step(Input{Kind: InputWritten, Seq: write.Seq})
	c.Step(Input{Kind: InputTakeSnapshot})
	if tasks := finishWrites(t, c); len(tasks) != 0 {
		t.Errorf("the paused member starts the tasks %+v", tasks)
	}
}

// A member takes no snapshot after its removal, so a mistake here lets its log grow forever.
func TestOnlyAcceptedRemovalEndsSnapshots(t *testing.T) {
	t.Parallel()
	const self = 1
	removal := changeOf(raftpb.ConfChangeRemoveNode, self)
	for name, test := range map[string]struct {
		changes      []*raftpb.ConfChangeV2
		acceptsLast  bool // the earlier ones are rejected
		wantSnapshot bool
	}{
		"demotion":                 {[]*raftpb.ConfChangeV2{changeOf(raftpb.ConfChangeAddLearnerNode, self)}, true, true},
		"removal of another voter": {[]*raftpb.ConfChangeV2{changeOf(raftpb.ConfChangeRemoveNode, 3)}, true, true},
		"rejected removal":         {[]*raftpb.ConfChangeV2{removal}, false, true},
		"removal after rejection":  {[]*raftpb.ConfChangeV2{changeOf(raftpb.ConfChangeAddNode, 4), removal}, true, false},
	} {
		c := newFollower(t, Options{})
		for _, change := range test.changes {
			commitChangeOn(t, c, change)
		}
		for c.state.Applied < c.state.Commit {
			index := c.state.Applied + 1
			c.Step(Input{Kind: InputApplied, Applied: &Applied{Index: index, ConfChanged: test.acceptsLast && index == c.state.Commit}})
			finishWrites(t, c)
		}
		c.Step(Input{Kind: InputTakeSnapshot})
		if got := startsSnapshot(finishWrites(t, c)); got != test.wantSnapshot {
			t.Errorf("%s: a snapshot starts: %t, want %t", name, got, test.wantSnapshot)
		}
	}
}

func TestWrongReportOfDriverStopsMember(t *testing.T) {
	t.Parallel()
	applied := func(index uint64) Input { return Input{Kind: InputApplied, Applied: &Applied{Index: index}} }
	for name, inputs := range map[string][]Input{
		"task was applied in part": {applied(4)},
		"result without a task":    {applied(5), applied(5)},
		"write was not requested":  {{Kind: InputWritten, Seq: 99}},
		"group is proposed twice":  {proposalOf(&Group{Seq: 1}), proposalOf(&Group{Seq: 1})},
	} {
		c := newFollowerInTerm2(t, Options{})
		deliver(t, c, 2, appendMessage(lastEntry(t, c), 2))
		checkStops(t, name, func() {
			for _, in := range inputs {
				c.Step(in)
			}
		})
	}
}
