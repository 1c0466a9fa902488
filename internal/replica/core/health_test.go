package core

import (
	"maps"
	"slices"
	"testing"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/concord-kv/concord/internal/cluster/channel"
	"github.com/concord-kv/concord/internal/replica/detector"
)

// deliverNotice steps a notice into c, and returns the output of the next health check.
func deliverNotice(c *Core, from uint64, m noticeMessage) Output {
	c.Step(Input{Kind: InputMessage, Peer: from, Payload: m.encode()})
	c.detector.CheckSoon()
	return c.Take()
}

// A leader with a local fault does not first collect reports for an election timeout.
func TestLeaderWithLocalFaultYieldsAtOnce(t *testing.T) {
	t.Parallel()
	for name, fault := range map[string]Input{
		"full disk":   {Kind: InputFault, ID: uint64(detector.FaultFull)},
		"full memory": {Kind: InputMemory, Memory: &Memory{Size: 95, Limit: 100, Full: true, Scarce: true}},
	} {
		s, old, _ := newIdleCluster(t, 3)
		old.step(fault)
		s.run(old.core.options.HeartbeatInterval)
		if s.find(Leader) == old {
			t.Errorf("%s: member %d is still the leader", name, old.id)
		}
	}
}

func TestFollowerWithoutProbesOfItsLeaderIsFailing(t *testing.T) {
	t.Parallel()
	_, _, followers := newIdleCluster(t, 3)
	if followers[0].core.state.Failing {
		t.Error("a follower that receives all messages is failing")
	}
	c := newFollower(t, Options{})
	deliver(t, c, 2, appendMessage(lastEntry(t, c), c.state.Term+1))
	state := deliverNotice(c, 2, noticeMessage{}).State
	if !state.Failing || c.Fault() != detector.NoFault {
		t.Errorf("with only small messages, Failing is %t and the fault is %q, want true and none", state.Failing, c.Fault())
	}
}

func TestLearnerReportsItsFault(t *testing.T) {
	t.Parallel()
	s, leader, followers := newIdleCluster(t, 2)
	learner := followers[0]
	leader.appendChange(MemberChange{AddLearner, learner.id})
	s.run(time.Second)
	learner.step(Input{Kind: InputFault, ID: uint64(detector.FaultFull)})
	s.runUntil("the leader knows the fault", func() bool { return leader.core.Peers().List[0].Fault == detector.FaultFull })
}

func TestMemberWithOwnFaultIsFailing(t *testing.T) {
	t.Parallel()
	s, _, _ := newSoloFollower(t)
	s.input(Input{Kind: InputFault, ID: uint64(detector.FaultFull)})
	if !s.state.Failing {
		t.Error("a follower with a full disk is not failing")
	}
}

func TestOnlyAckOfCurrentTermCountsAsStoredEntry(t *testing.T) {
	t.Parallel()
	s := newSoloLeader(t, 3, 0, Options{})
	behind := s.played[0]
	s.stopStoring(behind)
	s.run(3*time.Second, s.appendEmptyEntry)
	s.hearRaft(behind.id, &raftpb.Message{
		Type: raftpb.MsgAppResp.Enum(), Term: new(s.state.Term), Index: new(s.writes.lastIndex), Reject: new(true),
	})
	if s.detector.KeepsUp(behind.id) {
		t.Error("a follower that rejects the newest entry keeps up")
	}
	s.hearRaft(behind.id, &raftpb.Message{Type: raftpb.MsgAppResp.Enum(), Term: new(s.state.Term - 1), Index: new(s.writes.lastIndex)})
	if s.detector.KeepsUp(behind.id) {
		t.Error("a follower that has acknowledged the entry of an earlier leader keeps up")
	}
}

// Voters relay the reports of voters, because a leader cannot judge the links of others without
// them.
func TestVoterSendsProbeToEachOtherMember(t *testing.T) {
	t.Parallel()
	s := newSoloLeader(t, 3, 1, Options{})
	s.sendHealth()
	got := map[uint64]int{}
	for _, m := range s.Take().Messages {
		e, err := parseEnvelope(m.Payload)
		if err != nil || m.Channel != channel.Bulk {
			continue
		}
		e.readHealthKind()
		reports, err := decodeProbe(e, s.runTime())
		if err != nil {
			t.Fatal(err)
		}
		got[m.To] = len(reports)
	}
	if want := map[uint64]int{s.played[0].id: 3, s.played[1].id: 3, s.played[2].id: 1}; !maps.Equal(got, want) {
		t.Errorf("the numbers of reports by receiver are %v, want %v", got, want)
	}
}

// A paused member applies no membership changes, so its leader can be a stranger to it.
func TestPausedMemberReportsToUnknownLeader(t *testing.T) {
	t.Parallel()
	for leader, want := range map[uint64]bool{9: true, raft.None: false} {
		c := newFollower(t, Options{})
		c.state.Paused, c.state.Leader = true, leader
		c.sendHealth()
		if got := slices.ContainsFunc(c.out.Messages, func(m Message) bool { return m.To == leader }); got != want {
			t.Errorf("the member sends a notice to the leader %d: %t, want %t", leader, got, want)
		}
	}
}

// Only the leader's small messages arrive, as on a link with a wrong MTU.
func TestFollowerNoticesThatItIsLeftBehind(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		isLinked, receivesEntries, want bool
		lead                            uint64
	}{
		"the leader has committed more": {lead: 1, want: true},
		"the cluster is idle":           {},
		"probes arrive, but no entries": {lead: 1, isLinked: true, want: true},
		"entries still arrive":          {lead: 5, receivesEntries: true},
	} {
		t.Run(name, func(t *testing.T) {
			s, leader, _ := newSoloFollower(t)
			receiveEntry := func() {
				m := appendMessage(lastEntry(t, s.Core), s.state.Term, nil)
				m.Commit = m.Entries[0].Index
				s.hearRaft(leader, m)
			}
			playLeader := func() {
				if test.isLinked {
					report := detector.Report{Member: leader, Number: s.rounds, At: s.runTime(), ReceivesFrom: s.conf.members}
					s.hear(leader, encodePing())
					s.hear(leader, encodeProbe(detector.Probe{Reports: []detector.Report{report}}, s.runTime()))
				}
				if test.receivesEntries {
					receiveEntry()
				}
				s.hearRaft(leader, &raftpb.Message{Type: raftpb.MsgHeartbeat.Enum(), Term: new(s.state.Term)})
				s.hear(leader, noticeMessage{applied: s.state.Commit + test.lead}.encode())
			}
			s.run(10*time.Second, playLeader)
			if s.state.Leader != leader || s.state.LeftBehind != test.want {
				t.Errorf("the leader is %d, and LeftBehind is %t; want %d and %t", s.state.Leader, s.state.LeftBehind, leader, test.want)
			}
			test.receivesEntries = true
			s.run(time.Second, playLeader)
			if s.state.LeftBehind {
				t.Error("the follower is still left behind, although entries arrive")
			}
		})
	}
}
