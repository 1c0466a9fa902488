package core

import (
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"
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
