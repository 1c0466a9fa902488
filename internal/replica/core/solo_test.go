package core

import (
	"slices"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/concord-kv/concord/internal/replica/detector"
)

// solo runs the core of one member, and lets a test play the others. They can therefore fail in
// ways that the network of a simulation does not offer.
type solo struct {
	*Core
	t      *testing.T
	member *simMember
	played []*playedPeer

	syncTime time.Duration // of each log write
	unsynced []Write
	rounds   uint64
	// output contains all messages, responses and rejected messages so far.
	output Output
}

// playedPeer describes what another member sends in each heartbeat interval.
type playedPeer struct {
	id           uint64
	silent       bool
	condition    detector.Condition
	receivesFrom []uint64 // nil means that its own probes are lost too
	storesUpTo   uint64   // the last entry that it acknowledges
	appliesUpTo  uint64
}

// newSolo takes m out of its simulation, which must be idle. The played members are healthy.
func newSolo(m *simMember, played ...*simMember) *solo {
	s := &solo{Core: m.core, t: m.sim.t, member: m}
	for _, other := range played {
		s.played = append(s.played, &playedPeer{
			id: other.id, condition: detector.Condition{Eligible: true}, receivesFrom: m.core.conf.members,
			storesUpTo: noIndex, appliesUpTo: noIndex,
		})
	}
	return s
}

// newSoloLeader returns a leader. The learners are the last played members.
func newSoloLeader(t *testing.T, voters, learners int, options Options) *solo {
	t.Helper()
	sim := newSimulation(t, 1, voters+learners, options)
	sim.lossless = true
	sim.run(2 * time.Second)
	leader := sim.find(Leader)
	others := slices.DeleteFunc(slices.Clone(sim.members), func(m *simMember) bool { return m == leader })
	for _, learner := range others[voters-1:] {
		leader.appendChange(MemberChange{AddLearner, learner.id})
		sim.run(time.Second)
	}
	return newSolo(leader, others...)
}

// newSoloFollower returns a follower whose peers are silent, its leader, and the third voter.
func newSoloFollower(t *testing.T) (s *solo, leader, third uint64) {
	t.Helper()
	_, m, followers := newIdleCluster(t, 3)
	return newSolo(followers[0]), m.id, followers[1].id
}

// input processes in, and carries out the work that is due.
func (s *solo) input(in Input) {
	s.Step(in)
	o := s.Take()
	s.output.Messages = append(s.output.Messages, o.Messages...)
	s.output.Responses = append(s.output.Responses, o.Responses...)
	s.output.Rejected = append(s.output.Rejected, o.Rejected...)
	s.unsynced = append(s.unsynced, o.Writes...)
	var results []Applied
	for _, task := range o.Tasks {
		done, err := s.member.applier.Apply(task, func(Result) {})
		if err != nil {
			s.t.Fatal(err)
		}
		results = append(results, done)
	}
	for _, done := range results {
		s.Step(Input{Kind: InputApplied, Applied: &done})
	}
	if len(s.unsynced) > 0 && s.writeDuration() >= s.syncTime {
		w := s.unsynced[0]
		s.unsynced = s.unsynced[1:]
		if err := s.member.log.Append(w.Batch); err != nil {
			s.t.Fatal(err)
		}
		s.input(Input{Kind: InputWritten, Seq: w.Seq})
	} else if len(results) > 0 {
		s.input(Input{Kind: InputTick})
	}
}

func (s *solo) hear(from uint64, payload []byte) {
	s.input(Input{Kind: InputMessage, Peer: from, Payload: payload})
}

func (s *solo) hearRaft(from uint64, m *raftpb.Message) {
	m.From, m.To = new(from), new(s.id)
	s.hear(from, encodeRaft(raftHeader{kind: wireKindOf(m.GetType())}, m))
}

// run lets the duration d pass, and calls each of the functions in every heartbeat interval.
func (s *solo) run(d time.Duration, each ...func()) {
	for range d / s.options.HeartbeatInterval {
		s.rounds++
		s.input(Input{Kind: InputTick, Now: s.now + int64(s.options.HeartbeatInterval)})
		for _, p := range s.played {
			if !p.silent {
				s.playHealth(p)
				s.playResponses(p)
			}
		}
		for _, do := range each {
			do()
		}
	}
}

func (s *solo) playHealth(p *playedPeer) {
	s.hear(p.id, noticeMessage{condition: p.condition, applied: min(p.appliesUpTo, s.state.Applied)}.encode())
	s.hear(p.id, encodePing())
	if p.receivesFrom != nil {
		report := detector.Report{Condition: p.condition, Member: p.id, Number: s.rounds, At: s.runTime(), ReceivesFrom: p.receivesFrom}
		s.hear(p.id, encodeProbe(detector.Probe{Reports: []detector.Report{report}}, s.runTime()))
	}
}

func (s *solo) playResponses(p *playedPeer) {
	if !s.isLeader() {
		return
	}
	term, stored := s.state.Term, min(p.storesUpTo, s.writes.lastIndex)
	s.hearRaft(p.id, &raftpb.Message{Type: raftpb.MsgAppResp.Enum(), Term: &term, Index: &stored})
	m := &raftpb.Message{Type: raftpb.MsgHeartbeatResp.Enum(), From: &p.id, To: &s.id, Term: &term, Commit: new(min(stored, s.state.Commit))}
	s.hear(p.id, encodeRaft(raftHeader{kind: wireHeartbeatResp, sentAt: uint64(s.lease.lastSent), promised: true}, m))
}

// stopStoring makes the peers acknowledge no further entries.
func (s *solo) stopStoring(peers ...*playedPeer) {
	for _, p := range peers {
		p.storesUpTo = s.writes.lastIndex
	}
}

// appendEmptyEntry appends an entry, however many others are uncommitted.
func (s *solo) appendEmptyEntry() {
	_ = s.node.Propose(nil) // fails after the leader has stepped down, which the tests check
	s.input(Input{Kind: InputTick})
}

// groupOf returns the next group of this member.
func (s *solo) groupOf(command string) *Group {
	s.member.groups++
	g := &Group{Seq: s.member.groups}
	g.Add([]byte(command))
	return g
}

// leadNextTerm makes a leader of three voters step down, and win a later term.
func (s *solo) leadNextTerm() {
	s.t.Helper()
	s.stepDown()
	_ = s.node.Campaign()
	s.input(Input{Kind: InputTick})
	term := s.state.Term + 1
	s.hearRaft(s.played[0].id, &raftpb.Message{Type: raftpb.MsgPreVoteResp.Enum(), Term: &term})
	s.hearRaft(s.played[0].id, &raftpb.Message{Type: raftpb.MsgVoteResp.Enum(), Term: &term})
	if !s.leadsTerm(term) {
		s.t.Fatalf("the member is %v in term %d, want leader in term %d", s.state.Role, s.state.Term, term)
	}
}

// requireResponses checks the responses since its last call.
func (s *solo) requireResponses(when string, want ...Response) {
	s.t.Helper()
	if got := s.output.Responses; !slices.Equal(got, want) {
		s.t.Fatalf("%s: the responses are %+v, want %+v", when, got, want)
	}
	s.output.Responses = nil
}
