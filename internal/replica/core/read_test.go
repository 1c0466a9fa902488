package core

import (
	"encoding/binary"
	"slices"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/concord-kv/concord/internal/replica/detector"
)

// A leader answers the read of a follower at once only if the two are a quorum. A follower that has
// entered a later term meanwhile must ignore the response, because another leader may have
// committed entries.
func TestReadOfAFollower(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name      string
		voters    int
		laterTerm bool
		want      bool
	}{
		{"two voters", 2, false, true},
		{"three voters", 3, false, true},
		{"later term", 3, true, false},
		{"four voters", 4, false, false},
		{"five voters", 5, false, false},
	} {
		s := newSimulation(t, 1, test.voters, Options{})
		s.run(5 * time.Second)
		leader, follower := s.find(Leader).core, s.find(Follower).core
		exchange := func(from, to *Core, messages []Message) Output {
			for _, m := range messages {
				if m.To == to.id {
					to.Step(Input{Kind: InputMessage, Peer: from.id, Now: to.now, Payload: m.Payload})
				}
			}
			return to.Take()
		}
		follower.Step(Input{Kind: InputRead, Now: follower.now, ID: 1})
		responses := exchange(follower, leader, follower.Take().Messages).Messages
		if test.laterTerm {
			third := 6 - leader.id - follower.id
			m := &raftpb.Message{Type: raftpb.MsgAppResp.Enum(), Term: new(leader.state.Term + 1), From: new(third), To: new(follower.id)}
			follower.Step(Input{Kind: InputMessage, Peer: third, Now: follower.now, Payload: encodeRaft(raftHeader{kind: wireRaft}, m)})
		}
		got := exchange(leader, follower, responses).Responses
		if answered := len(got) == 1 && got[0].Err == nil && got[0].Index == leader.state.Commit; answered != test.want || !answered && len(got) > 0 {
			t.Errorf("%s: responses after one round trip: %+v, want a read index: %t", test.name, got, test.want)
		}
	}
}

// readAttemptMessage returns a read request or response with the ID of one attempt.
func readAttemptMessage(kind raftpb.MessageType, incarnation, attempt uint64) *raftpb.Message {
	key := binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(nil, incarnation), attempt)
	return &raftpb.Message{Type: kind.Enum(), Entries: []*raftpb.Entry{{Data: key}}}
}

func TestReadIgnoresResponseToOtherProcessOrUnsentAttempt(t *testing.T) {
	t.Parallel()
	s, leader, _ := newSoloFollower(t)
	respond := func(incarnation, attempt uint64) {
		m := readAttemptMessage(raftpb.MsgReadIndexResp, incarnation, attempt)
		m.Term, m.Index = new(s.state.Term), new(s.state.Commit)
		s.hearRaft(leader, m)
	}
	s.input(Input{Kind: InputRead, ID: 1, Count: 1})
	respond(s.incarnation-1, 1)
	respond(s.incarnation, 2)
	s.requireResponses("after responses to other requests")
	respond(s.incarnation, 1)
	s.requireResponses("after its own response", Response{Kind: ResponseRead, ID: 1, Index: s.state.Commit})
}

func TestLostReadRequestIsRepeated(t *testing.T) {
	t.Parallel()
	s, leader, _ := newSoloFollower(t)
	s.input(Input{Kind: InputRead, ID: 1, Count: 1})
	s.output = Output{}
	s.run(3 * s.options.HeartbeatInterval)
	if !sends(t, s.output, raftpb.MsgReadIndex, leader) {
		t.Error("the follower has not repeated its request")
	}
}

func TestReadsThatWaitForFirstCommitAreLimited(t *testing.T) {
	t.Parallel()
	s := newSoloLeader(t, 3, 0, Options{})
	s.leadNextTerm()
	for attempt := range uint64(3) {
		for _, p := range s.played {
			s.hearRaft(p.id, readAttemptMessage(raftpb.MsgReadIndex, 1, attempt))
		}
	}
	if got := len(s.reads.waitingForCommit); got != len(s.played) {
		t.Errorf("%d requests wait, want one of each follower", got)
	}
	s.reads.waitingForCommit = slices.Repeat(s.reads.waitingForCommit[:1], detector.MaxPeers)
	s.hearRaft(9, readAttemptMessage(raftpb.MsgReadIndex, 1, 1))
	if got := len(s.reads.waitingForCommit); got > detector.MaxPeers {
		t.Errorf("%d requests wait, want at most %d", got, detector.MaxPeers)
	}
}
