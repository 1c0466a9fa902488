package core

import (
	"bytes"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"
)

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

func TestFewCallersCannotExceedTheBytesInFlight(t *testing.T) {
	c := &Core{options: Options{MaxEntryBytes: 1 << 20}}
	c.flow.forwards = pipeline{batches: make([]sentBatch, 2), bytes: 1 << 20}
	for bytes, want := range map[int64]bool{1 << 20: true, 1<<20 + 1: false} {
		if got := c.mayStartBatch(1, bytes); got != want {
			t.Errorf("%d more bytes may start: %t, want %t", bytes, got, want)
		}
	}
}

// Two of these commands exceed one entry. Two large ones also exceed raft's limit on uncommitted
// entries, so raft refuses a proposal.
func TestCommandsThatDoNotFitWaitForLaterEntry(t *testing.T) {
	t.Parallel()
	for _, size := range []int{60, 1000} {
		s := newSoloLeader(t, 3, 0, Options{MaxEntryBytes: 100, MaxCommandBytes: 1000})
		before := s.writes.lastIndex
		var commands []string
		for i := range uint64(3) {
			local, forwarded := fmt.Sprintf("l%*d", size-1, i), fmt.Sprintf("f%*d", size-1, i)
			commands = append(commands, local, forwarded)
			s.Step(Input{Kind: InputPropose, Group: s.groupOf(local)})
			s.Step(s.forwardedBy(s.played[0], i+1, forwarded))
		}
		s.run(time.Second)
		for i, command := range commands {
			if got := s.member.machine.Executions(command); got != 1 {
				t.Errorf("%d bytes: command %d was executed %d times, want 1", size, i, got)
			}
		}
		if got := int(s.writes.lastIndex - before); got != len(commands) {
			t.Errorf("%d bytes: the leader has appended %d entries, want %d", size, got, len(commands))
		}
	}
}

func TestCommandForOneTermRunsOnlyInThatTerm(t *testing.T) {
	t.Parallel()
	s := newSoloLeader(t, 3, 0, Options{})
	proposeForTerm := func(command string) {
		g := s.groupOf(command)
		g.RequiredTerm = s.state.Term
		s.input(Input{Kind: InputPropose, Group: g})
	}
	s.input(Input{Kind: InputTransferLeader}) // makes the next command wait
	proposeForTerm("old")
	s.leadNextTerm()
	proposeForTerm("new")
	s.run(time.Second)
	s.requireResponses("in the next term", Response{Kind: ResponseGroup, ID: 1, Err: ErrNotLeader})
	if m := s.member.machine; m.Executions("old") != 0 || m.Executions("new") != 1 {
		t.Errorf("the executed commands are %v, want only the new one", m.State.Executions)
	}
}

// forwardedBy returns the input with which a follower forwards command as its nth group.
func (s *solo) forwardedBy(p *playedPeer, n uint64, command string) Input {
	g := new(Group)
	g.Add([]byte(command))
	m := forwardMessage{term: s.state.Term, stream: n, seq: n, count: 1, data: g.Data}
	return Input{Kind: InputMessage, Peer: p.id, Payload: m.encode()}
}

// An entry has room for only one of these commands.
func TestLocalAndForwardedCommandsTakeTurns(t *testing.T) {
	t.Parallel()
	s := newSoloLeader(t, 3, 0, Options{MaxEntryBytes: 100})
	first := s.writes.lastIndex + 1
	local, forwarded := strings.Repeat("l", 60), strings.Repeat("f", 60)
	for i := range uint64(5) {
		s.Step(Input{Kind: InputPropose, Group: s.groupOf(local)})
		s.Step(s.forwardedBy(s.played[0], i+1, forwarded))
	}
	s.run(time.Second)
	entries, err := s.storage.Entries(first, first+2, math.MaxUint64)
	if err != nil {
		t.Fatal(err)
	}
	data := slices.Concat(entries[0].GetData(), entries[1].GetData())
	for _, command := range []string{local, forwarded} {
		if !bytes.Contains(data, []byte(command)) {
			t.Errorf("the first two entries lack the command %s", command)
		}
	}
}

// The replica asks before Take, which would give the free room to the forwarded commands alone.
func TestCommitMakesRoomForLocalCommandsAtOnce(t *testing.T) {
	t.Parallel()
	s := newSoloLeader(t, 3, 0, Options{MaxEntryBytes: 100})
	for i := range uint64(3) {
		s.input(s.forwardedBy(s.played[0], i+1, strings.Repeat("f", 150)))
	}
	if !s.HasForwardedCommands() || s.ReadyForGroup(1, 1) {
		t.Fatal("the leader has room for another entry before the commit")
	}
	stored := messageInTerm(raftpb.MsgAppResp, s.state.Term)
	stored.Index = new(s.writes.lastIndex)
	s.Step(raftInput(s.Core, s.played[0].id, stored))
	if !s.ReadyForGroup(1, 1) {
		t.Error("the leader takes no local command after the commit")
	}
}
