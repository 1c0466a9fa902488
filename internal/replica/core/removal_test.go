package core

import (
	"testing"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/concord-kv/concord/internal/storage/raftlog"
)

// A later log write, for example because of a new term, must not contain the commit index of the
// removal: after a restart, the removed member must be able to vote.
func TestRemovalIsNotSavedAsCommitted(t *testing.T) {
	t.Parallel()
	c := newFollower(t, Options{})
	last, term := lastEntry(t, c), c.state.Term+1
	change, err := proto.Marshal(changeOf(raftpb.ConfChangeRemoveNode, c.id))
	if err != nil {
		t.Fatal(err)
	}
	m := appendMessage(last, term, []byte{0}, change, []byte{0})
	m.Entries[1].Type = raftpb.EntryConfChangeV2.Enum()
	removal := last.Index + 2
	deliver(t, c, 2, m)
	end := raftlog.Position{Index: removal + 1, Term: term}
	deliver(t, c, 2, appendMessage(end, term)) // commits all entries
	if got := c.state.Commit; got != removal+1 {
		t.Fatalf("commit index is %d, want %d", got, removal+1)
	}
	later := appendMessage(end, term+1)
	later.From, later.To = new(uint64(2)), new(c.id)
	c.Step(Input{Kind: InputMessage, Peer: 2, Payload: encodeRaft(raftHeader{kind: wireRaft}, later)})
	writes := c.Take().Writes
	if len(writes) != 1 {
		t.Fatalf("the new term caused %d log writes, want 1", len(writes))
	}
	if got := writes[0].Batch.State; got.Term != term+1 || got.Commit != removal-1 {
		t.Errorf("the log write has the term %d and the commit index %d, want %d and %d", got.Term, got.Commit, term+1, removal-1)
	}
}

// A snapshot after the removal would contain a configuration without this member, so that it could
// not vote after a restart.
func TestNoSnapshotAfterRemoval(t *testing.T) {
	t.Parallel()
	c := newRemovedFollower(t)
	c.Step(Input{Kind: InputTakeSnapshot})
	for _, task := range finishWrites(t, c) {
		if task.TakeSnapshot != nil {
			t.Errorf("the removed member takes a snapshot with the configuration %v", task.TakeSnapshot)
		}
	}
}

// A removed member has no timer after it has forgotten its leader.
func TestRemovedMemberNeedsNoTicks(t *testing.T) {
	t.Parallel()
	c := newRemovedFollower(t)
	const most = 50
	ticks := 0
	for next := c.NextTick(0); next != 0 && ticks <= most; next = c.NextTick(0) {
		ticks++
		c.Step(Input{Kind: InputTick, Now: next})
		finishWrites(t, c)
	}
	if ticks > most || c.state.Leader != 0 {
		t.Errorf("the removed member needed %d ticks and has the leader %d, want at most %d ticks and no leader", ticks, c.state.Leader, most)
	}
}

// No message wakes such a member, so only its own timer can end the wait for a leader.
func TestRequestsOnRemovedMemberEnd(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		request Input
		kind    ResponseKind
	}{
		"write": {proposalOf(&Group{Seq: 1}), ResponseGroup},
		"read":  {Input{Kind: InputRead, ID: 1, Count: 1}, ResponseRead},
	} {
		t.Run(name, func(t *testing.T) {
			c := newRemovedFollower(t)
			end := c.now + 2*int64(c.options.NoLeaderTimeout)
			tick := func() {
				next := c.NextTick(0)
				if next == 0 || next > end {
					t.Fatalf("the next tick is at %d, want one until %d", next, end)
				}
				c.Step(Input{Kind: InputTick, Now: next})
			}
			for c.state.Leader != 0 {
				tick()
				finishWrites(t, c)
			}
			c.Step(test.request)
			responses := c.Take().Responses
			for len(responses) == 0 {
				tick()
				responses = c.Take().Responses
			}
			if want := (Response{Kind: test.kind, ID: 1, Err: ErrNoLeader}); len(responses) != 1 || responses[0] != want {
				t.Errorf("the responses are %+v, want %+v", responses, want)
			}
		})
	}
}

// newRemovedFollower returns a follower that has applied its own removal.
func newRemovedFollower(t *testing.T) *Core {
	t.Helper()
	c := newFollower(t, Options{})
	last, term := lastEntry(t, c), c.state.Term+1
	change, err := proto.Marshal(changeOf(raftpb.ConfChangeRemoveNode, c.id))
	if err != nil {
		t.Fatal(err)
	}
	m := appendMessage(last, term, change)
	m.Entries[0].Type = raftpb.EntryConfChangeV2.Enum()
	removal := raftlog.Position{Index: last.Index + 1, Term: term}
	deliver(t, c, 2, m)
	for _, task := range deliver(t, c, 2, appendMessage(removal, term)) { // the message commits the removal
		c.Step(Input{Kind: InputApplied, Applied: &Applied{Index: task.Entries[len(task.Entries)-1].GetIndex(), ConfChanged: task.endsWithChange()}})
	}
	finishWrites(t, c)
	if c.state.Applied != removal.Index || c.conf.isVoter(c.id) {
		t.Fatalf("the member has applied entry %d and is a voter: %t, want entry %d and no voter", c.state.Applied, c.conf.isVoter(c.id), removal.Index)
	}
	return c
}

func changeOf(kind raftpb.ConfChangeType, id uint64) *raftpb.ConfChangeV2 {
	return &raftpb.ConfChangeV2{Changes: []*raftpb.ConfChangeSingle{{Type: kind.Enum(), NodeId: new(id)}}}
}
