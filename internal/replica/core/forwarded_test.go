package core

import (
	"slices"
	"strings"
	"testing"
	"time"
)

// A member has restarted so often that the leader has no room for the record of another process.
func TestWritesAfterManyRestartsInOneTerm(t *testing.T) {
	for name, onlyVoter := range map[string]bool{"three voters": false, "only voter": true} {
		t.Run(name, func(t *testing.T) {
			s, leader, f := newIdleCluster(t, 3)
			if onlyVoter {
				leader.appendChange(MemberChange{AddLearner, f[0].id}, MemberChange{AddLearner, f[1].id})
				s.run(3 * time.Second)
			}
			term := leader.core.state.Term
			forward := func(incarnation uint64) {
				m := forwardMessage{term: term, incarnation: incarnation, stream: 1, seq: 1, count: 1, data: []byte{1, 'x'}}
				leader.step(Input{Kind: InputMessage, Peer: f[0].id, Payload: m.encode()})
			}
			for incarnation := range uint64(MaxStreams) {
				forward(incarnation)
			}
			forward(0) // a delayed copy
			s.run(time.Second)
			if got := leader.core.state.Term; got != term {
				t.Fatalf("the term is %d before the limit is exceeded, want %d", got, term)
			}
			f[1].propose("new")
			s.run(time.Second)
			if !slices.Contains(s.acknowledged, "new") {
				t.Error("the write of one more process has not succeeded within an election timeout")
			}
			forward(0)
			s.run(time.Second)
			if got := leader.machine.Executions("x"); got != MaxStreams {
				t.Errorf("%d forwarded commands were executed, want %d", got, MaxStreams)
			}
		})
	}
}

// Otherwise, the followers of an overloaded leader would resend their groups in an endless loop.
func TestFullLeaderRequestsNoGroups(t *testing.T) {
	t.Parallel()
	s := newSimulation(t, 1, 3, Options{MaxEntryBytes: 1})
	s.run(3 * time.Second)
	c, g := s.find(Leader).core, new(Group)
	g.Add(make([]byte, 100))
	for stream := range uint64(4) {
		m := forwardMessage{term: c.state.Term, incarnation: 1, stream: stream + 1, seq: stream + 1, count: 1, data: g.Data}
		if err := c.receiveForward(s.find(Follower).id, m); err != nil || len(c.out.Messages) > 0 {
			t.Fatalf("group %d: %d responses (%v), want none", stream+1, len(c.out.Messages), err)
		}
	}
}

func TestOnlyUnknownProcessEndsTermAtTheLimit(t *testing.T) {
	t.Parallel()
	s := newSoloLeader(t, 3, 0, Options{})
	from, term := s.played[0].id, s.state.Term
	for incarnation := range uint64(MaxStreams) {
		s.forwarded.setNext(streamKey{origin: from, incarnation: incarnation}, 1)
	}
	for _, incarnation := range []uint64{0, MaxStreams} {
		s.hear(from, forwardMessage{term: term, incarnation: incarnation}.encode())
		if known := incarnation < MaxStreams; s.leadsTerm(term) != known {
			t.Errorf("the process is known: %t; the term continues: %t", known, s.leadsTerm(term))
		}
	}
}

func TestForwardedCommandMayExceedTheQueueLimit(t *testing.T) {
	t.Parallel()
	s := newSimulation(t, 1, 3, Options{MaxEntryBytes: 1})
	s.lossless = true
	s.run(time.Second)
	s.find(Follower).propose(strings.Repeat("x", 100))
	s.runUntil("the command is applied", func() bool { return len(s.acknowledged) == 1 })
}

// Once committed, such a group would stop every member.
func TestLeaderAppendsNoMalformedGroup(t *testing.T) {
	t.Parallel()
	s := newSoloLeader(t, 3, 0, Options{MaxCommandBytes: 3})
	last := s.writes.lastIndex
	for name, m := range map[string]forwardMessage{
		"too few commands":  {count: 2, data: []byte{1, 'x'}},
		"too many commands": {count: 1, data: []byte{1, 'x', 1, 'y'}},
		"truncated length":  {count: 1, data: []byte{0x80}},
		"too large length":  {count: 1, data: slices.Repeat([]byte{0xff}, 11)},
		"truncated command": {count: 1, data: []byte{3, 'x'}},
		"too large command": {count: 1, data: []byte{4, 'a', 'b', 'c', 'd'}},
	} {
		m.term, m.stream, m.seq = s.state.Term, 1, 1
		s.output = Output{}
		s.hear(s.played[0].id, m.encode())
		if len(s.output.Rejected) != 1 || s.writes.lastIndex != last {
			t.Fatalf("%s: the leader has appended %d entries and rejected %v", name, s.writes.lastIndex-last, s.output.Rejected)
		}
	}
}

func TestQueueOfForwardedCommandsIsLimited(t *testing.T) {
	t.Parallel()
	const maxEntryBytes = 10
	s := newSoloLeader(t, 3, 0, Options{MaxEntryBytes: maxEntryBytes})
	g := s.groupOf(strings.Repeat("x", 100))
	for i := range uint64(20) {
		s.hear(s.played[0].id, forwardMessage{term: s.state.Term, stream: i + 1, seq: i + 1, count: 1, data: g.Data}.encode())
	}
	if got := s.forwarded.bytes; got == 0 || got > 64*maxEntryBytes {
		t.Errorf("%d bytes wait for an entry, want 1 to %d", got, 64*maxEntryBytes)
	}
}
