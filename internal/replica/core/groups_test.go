package core

import (
	"slices"
	"testing"

	"go.etcd.io/raft/v3/raftpb"
)

// proposalOf adds a command to g, and returns the input that proposes it.
func proposalOf(g *Group) Input {
	g.Add([]byte("x"))
	return Input{Kind: InputPropose, Group: g}
}

// forwardsIn returns the groups, questions and cancellations that o sends to a leader.
func forwardsIn(t *testing.T, o Output) (forwards []forwardMessage) {
	t.Helper()
	for _, message := range o.Messages {
		e, err := parseEnvelope(message.Payload)
		if err != nil {
			t.Fatal(err)
		}
		if e.kind == wireForward && !isHealthMessage(e) {
			forwards = append(forwards, decodeForward(e))
		}
	}
	return forwards
}

// newForwardingFollower returns a follower that has forwarded group 1 to member 2 in term 2.
func newForwardingFollower(t *testing.T) *Core {
	t.Helper()
	c := newFollowerInTerm2(t, Options{})
	c.Step(proposalOf(&Group{Seq: 1}))
	if n := len(forwardsIn(t, c.Take())); n != 1 {
		t.Fatalf("%d groups were forwarded, want 1", n)
	}
	return c
}

func checkOnlyGroupFails(t *testing.T, o Output, seq uint64, err error) {
	t.Helper()
	want := []Response{{Kind: ResponseGroup, ID: seq, Err: err}}
	if forwards := forwardsIn(t, o); !slices.Equal(o.Responses, want) || len(forwards) != 0 {
		t.Errorf("got the responses %+v and the forwards %+v, want only %+v", o.Responses, forwards, want)
	}
}

// The cluster may have forgotten the request IDs in such a group, and would execute a retry twice.
func TestOldGroupIsNotSent(t *testing.T) {
	t.Parallel()
	t.Run("old at its proposal", func(t *testing.T) {
		c := newFollowerInTerm2(t, Options{})
		c.Step(proposalOf(&Group{Seq: 1, CreatedAt: c.now - int64(MaxGroupAge)}))
		checkOnlyGroupFails(t, c.Take(), 1, ErrNoLeader)
	})
	t.Run("old when the leader is known", func(t *testing.T) {
		c := newFollower(t, Options{})
		c.Step(proposalOf(&Group{Seq: 1, CreatedAt: c.now - int64(MaxGroupAge) + 1}))
		in := raftInput(c, 2, messageInTerm(raftpb.MsgHeartbeat, 2))
		in.Now = c.now + 1
		c.Step(in)
		checkOnlyGroupFails(t, c.Take(), 1, ErrNoLeader)
	})
}

// Such a group contains a decision of the leader, such as an expiry, that a later leader may not
// share.
func TestGroupOfOneTermIsNotForwarded(t *testing.T) {
	t.Parallel()
	_, leader, followers := newIdleCluster(t, 3)
	c := leader.core
	c.Step(proposalOf(&Group{Seq: 1, RequiredTerm: c.state.Term}))
	c.Step(raftInput(c, followers[0].id, messageInTerm(raftpb.MsgHeartbeat, c.state.Term+1)))
	checkOnlyGroupFails(t, c.Take(), 1, ErrNotLeader)
}

func TestAppliedGroupIsNotSentToNextLeader(t *testing.T) {
	t.Parallel()
	c := newForwardingFollower(t)
	m := appendMessage(lastEntry(t, c), 3, nil)
	m.Commit = new(uint64(6))
	deliver(t, c, 3, m)
	for len(c.tasks.issued) > 0 {
		entries := c.tasks.issued[0].Entries
		done := &Applied{Index: entries[len(entries)-1].GetIndex()}
		if c.state.Applied == 1 {
			done.Groups = []uint64{1}
		}
		c.Step(Input{Kind: InputApplied, Applied: done})
	}
	if o := c.Take(); len(o.AppliedGroups) != 1 || len(forwardsIn(t, o)) != 0 {
		t.Errorf("%d groups are applied, and %+v are forwarded; want 1 and none", len(o.AppliedGroups), forwardsIn(t, o))
	}
}

func TestGroupOutOfOrderStopsMember(t *testing.T) {
	t.Parallel()
	c := newForwardingFollower(t)
	c.Step(proposalOf(&Group{Seq: 2}))
	checkStops(t, "a group overtakes another", func() { c.removeAppliedGroups([]uint64{2}) })
	checkStops(t, "an unsent group is applied", func() { c.removeAppliedGroups([]uint64{1, 2}) })
}

func TestWritesOfOthersDoNotHideLostGroup(t *testing.T) {
	t.Parallel()
	c := newForwardingFollower(t)
	interval := int64(c.options.HeartbeatInterval)
	deliver(t, c, 2, appendMessage(lastEntry(t, c), 2))
	c.Step(Input{Kind: InputApplied, Now: interval, Applied: &Applied{Index: 5}})
	c.Step(Input{Kind: InputTick, Now: 2 * interval})
	if forwards := forwardsIn(t, c.Take()); len(forwards) != 1 || forwards[0].stream != 0 {
		t.Errorf("the follower sends %+v, want the question for the next group", forwards)
	}
}

// forwardsAfterStatus returns what c sends after a leader has asked for its first group.
func forwardsAfterStatus(t *testing.T, c *Core, from, term, incarnation uint64) []forwardMessage {
	t.Helper()
	status := forwardStatusMessage{term: term, incarnation: incarnation, nextStream: 1}
	c.Step(Input{Kind: InputMessage, Peer: from, Payload: status.encode()})
	return forwardsIn(t, c.Take())
}

func TestGroupThatIsLostTwiceIsSentAgain(t *testing.T) {
	t.Parallel()
	c := newForwardingFollower(t)
	for attempt := range 2 {
		if forwards := forwardsAfterStatus(t, c, 2, 2, c.incarnation); len(forwards) != 1 || forwards[0].seq != 1 {
			t.Errorf("attempt %d: the follower sends %+v, want group 1", attempt+1, forwards)
		}
		c.Step(Input{Kind: InputTick, Now: c.now + int64(c.options.HeartbeatInterval)})
	}
}

func TestOutdatedForwardStatusIsIgnored(t *testing.T) {
	t.Parallel()
	c := newForwardingFollower(t)
	for name, test := range map[string]struct{ from, term, incarnation uint64 }{
		"other sender":    {3, 2, c.incarnation},
		"earlier term":    {2, 1, c.incarnation},
		"earlier process": {2, 2, c.incarnation - 1},
	} {
		if forwards := forwardsAfterStatus(t, c, test.from, test.term, test.incarnation); len(forwards) != 0 {
			t.Errorf("%s: the follower sends %+v", name, forwards)
		}
	}
}

// The numbers start again in each term, so the leader would skip groups that are yet to come.
func TestNumbersOfEarlierTermAreNotCanceled(t *testing.T) {
	t.Parallel()
	c := newForwardingFollower(t)
	c.removeAppliedGroups([]uint64{1})
	deliver(t, c, 3, appendMessage(lastEntry(t, c), 3))
	if forwards := forwardsAfterStatus(t, c, 3, 3, c.incarnation); len(forwards) != 0 {
		t.Errorf("the follower sends %+v", forwards)
	}
}

// Group 1 may still be committed, or may be sent again. Group 2 must not overtake it.
func TestGroupWaitsForOutcomeOfEarlierTerm(t *testing.T) {
	t.Parallel()
	c := newForwardingFollower(t)
	deliver(t, c, 3, appendMessage(lastEntry(t, c), 3))
	c.Step(proposalOf(&Group{Seq: 2}))
	if forwards := forwardsAfterStatus(t, c, 3, 3, c.incarnation); len(forwards) != 0 {
		t.Errorf("the follower sends %+v", forwards)
	}
}

func TestOnlyLeaderOfRequiredTermAppendsGroup(t *testing.T) {
	t.Parallel()
	_, leader, _ := newIdleCluster(t, 3)
	c := leader.core
	c.Step(proposalOf(&Group{Seq: 1, RequiredTerm: c.state.Term - 1}))
	checkOnlyGroupFails(t, c.Take(), 1, ErrNotLeader)
	c.Step(proposalOf(&Group{Seq: 2, RequiredTerm: c.state.Term}))
	if o := c.Take(); len(o.Responses) != 0 || len(o.Writes) != 1 {
		t.Errorf("got the responses %+v and %d writes, want only one write", o.Responses, len(o.Writes))
	}
}

// The log now ends before the index that the demotion had. An idle cluster never reaches it.
func TestFormerLeaderTakesGroupsAfterItsDemotionIsLost(t *testing.T) {
	t.Parallel()
	s := newSoloLeader(t, 3, 0, Options{UncheckedRemovals: true})
	last := lastEntry(t, s.Core)
	s.appendEmptyEntry()
	s.input(Input{Kind: InputConfChange, ID: 1, Change: &ConfChange{Members: []MemberChange{{AddLearner, s.id}}}})
	if s.ReadyForGroup(1, 1) {
		t.Fatal("the leader takes groups during its demotion")
	}
	m := appendMessage(last, s.state.Term+1, nil)
	m.Commit = new(last.Index + 1)
	s.hearRaft(s.played[0].id, m)
	if !s.ReadyForGroup(1, 1) {
		t.Error("the follower takes no groups")
	}
}
