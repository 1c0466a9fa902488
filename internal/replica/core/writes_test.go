package core

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"
)

// Neither the appends of a leader nor the campaigns after its end add to the messages that wait for
// a hung disk. The newest ones suffice after the repair.
func TestMessagesBehindHungWriteAreBounded(t *testing.T) {
	t.Parallel()
	s, leader, followers := newIdleCluster(t, 3)
	hung := followers[0]
	hung.diskBusy = s.now + int64(time.Minute)
	leader.propose("before")
	s.run(10 * time.Second)
	leader.crash()
	s.run(45 * time.Second)
	waiting := 0
	for _, w := range hung.core.writes.pending {
		waiting += len(w.responses) + len(w.later)
	}
	if waiting == 0 || waiting > 10 {
		t.Errorf("%d messages wait for the disk, want 1 to 10", waiting)
	}
	s.run(10 * time.Second)
	hung.propose("after")
	s.runUntil("both commands are acknowledged", func() bool { return len(s.acknowledged) == 2 })
	s.checkCommands()
}

// The member knows the term already. After a crash, it could otherwise vote for a second candidate.
func TestVoteIsDurableBeforeItIsSent(t *testing.T) {
	t.Parallel()
	c := newFollower(t, Options{})
	deliver(t, c, 3, messageInTerm(raftpb.MsgAppResp, 2))
	request := messageInTerm(raftpb.MsgVote, 2)
	request.Index, request.LogTerm = new(uint64(1)), new(uint64(1))
	c.Step(raftInput(c, 2, request))
	o := c.Take()
	if len(o.Writes) != 1 || o.Writes[0].Batch.State.Vote != 2 || sends(t, o, raftpb.MsgVoteResp, 2) {
		t.Fatalf("writes are %+v, want one with the vote, and no response yet", o.Writes)
	}
	c.Step(Input{Kind: InputWritten, Seq: o.Writes[0].Seq})
	if !sends(t, c.Take(), raftpb.MsgVoteResp, 2) {
		t.Error("the durable vote is not sent")
	}
}

func TestEntriesAreAcknowledgedOnlyAfterTheirOwnWrite(t *testing.T) {
	t.Parallel()
	c := newFollower(t, Options{})
	c.Step(raftInput(c, 2, messageInTerm(raftpb.MsgHeartbeat, 2)))
	term := c.Take().Writes[0]
	c.Step(raftInput(c, 2, appendMessage(lastEntry(t, c), 2, nil)))
	entry := c.Take().Writes[0]
	for _, w := range []Write{term, entry} {
		c.Step(Input{Kind: InputWritten, Seq: w.Seq})
		if got, want := sends(t, c.Take(), raftpb.MsgAppResp, 2), w.Seq == entry.Seq; got != want {
			t.Errorf("after write %d, the entry of write %d is acknowledged: %t", w.Seq, entry.Seq, got)
		}
	}
}

func TestCleanStopSavesNewCommitIndex(t *testing.T) {
	t.Parallel()
	c := newFollowerInTerm2(t, Options{})
	if b, necessary := c.FinalWrite(); necessary {
		t.Errorf("the write %+v is necessary without a new commit", b)
	}
	deliver(t, c, 2, appendMessage(lastEntry(t, c), 2))
	if b, necessary := c.FinalWrite(); !necessary || b.State.Commit != 5 {
		t.Errorf("got the write %+v (necessary: %t), want the commit index 5", b, necessary)
	}
}

func TestMessagesOfOtherTypeOrReceiverAreNotSuperseded(t *testing.T) {
	t.Parallel()
	c := newFollower(t, Options{})
	c.Step(raftInput(c, 2, messageInTerm(raftpb.MsgHeartbeat, 2)))
	write := c.Take().Writes[0]
	messages := []*raftpb.Message{
		{Type: raftpb.MsgAppResp.Enum(), To: new(uint64(2))},
		{Type: raftpb.MsgVoteResp.Enum(), To: new(uint64(2))},
		{Type: raftpb.MsgVoteResp.Enum(), To: new(uint64(3))},
	}
	c.deliverWhenDurable(messages)
	c.Step(Input{Kind: InputWritten, Seq: write.Seq})
	o := c.Take()
	for _, m := range messages {
		if !sends(t, o, m.GetType(), m.GetTo()) {
			t.Errorf("%v to member %d is not sent", m.GetType(), m.GetTo())
		}
	}
}

func TestAppliedChangeIsSavedAsCommittedAtOnce(t *testing.T) {
	t.Parallel()
	c := newFollower(t, Options{})
	commitChangeOn(t, c, changeOf(raftpb.ConfChangeAddNode, 4))
	c.Step(Input{Kind: InputApplied, Applied: &Applied{Index: 2, ConfChanged: true}})
	if writes := c.Take().Writes; len(writes) != 1 || writes[0].Batch.State.Commit != 2 {
		t.Errorf("writes are %+v, want one with the commit index 2", writes)
	}
}

// Otherwise, the queue of writes would grow without limit while the disk hangs.
func TestEmptyAppendsCauseNoWrites(t *testing.T) {
	t.Parallel()
	c := newFollowerInTerm2(t, Options{})
	last := lastEntry(t, c)
	c.Step(raftInput(c, 2, appendMessage(last, 2, nil)))
	c.Take()
	for range 100 {
		c.Step(raftInput(c, 2, appendMessage(last, 2)))
		if o := c.Take(); len(o.Rejected) != 0 {
			t.Fatalf("the follower rejects the append: %v", o.Rejected)
		}
	}
	if got := len(c.writes.pending); got != 1 {
		t.Errorf("%d writes wait for the disk, want 1", got)
	}
}

func TestCommitOfTimeEntryWaitsForNextWrite(t *testing.T) {
	t.Parallel()
	isTime := func(command []byte) bool { return strings.HasPrefix(string(command), "time") }
	for _, voters := range []int{1, 3} {
		s := newSimulation(t, 1, voters, Options{OnlyKeepsTime: isTime})
		s.lossless = true
		s.run(3 * time.Second)
		for i, c := range []struct {
			commands []string
			isSaved  bool
		}{
			{[]string{"time"}, false}, {[]string{"put"}, true}, {[]string{"put", "time"}, true}, {[]string{"time"}, false},
		} {
			leader := s.find(Leader)
			first := leader.core.writes.lastIndex + 1
			for _, command := range c.commands {
				leader.propose(fmt.Sprint(command, i))
			}
			s.run(time.Second)
			for _, m := range s.members {
				if isSaved := m.log.State().Commit >= first; isSaved != c.isSaved {
					t.Errorf("%d voters, %q: member %d has stored the commit: %t, want %t", voters, c.commands, m.id, isSaved, c.isSaved)
				}
			}
		}
		s.run(timeCommitDelay)
		for _, m := range s.members {
			if stored, last := m.log.State().Commit, m.core.writes.lastIndex; stored != last {
				t.Errorf("%d voters: the idle member %d has stored the commit index %d, want %d", voters, m.id, stored, last)
			}
		}
	}
}
