package detector

import (
	"slices"
	"testing"
	"time"
)

// detectorNetwork connects detectors without Raft. Member 1 is the leader, and commits one entry
// per step.
type detectorNetwork struct {
	now     int64
	commit  uint64
	members []*detectorMember
	// The keys are the sender and the receiver.
	losesProbes, losesPings map[[2]uint64]bool
}

// detectorMember is a detector with the failures of its member.
type detectorMember struct {
	*Detector
	stored, applied uint64

	crashed                               bool
	storesNothing, appliesNothing, paused bool
	writeTakes                            time.Duration
}

const detectorStep = 100 * time.Millisecond

func newDetectorNetwork(voters uint64) *detectorNetwork {
	n := &detectorNetwork{losesProbes: map[[2]uint64]bool{}, losesPings: map[[2]uint64]bool{}}
	var ids []uint64
	for i := range voters {
		ids = append(ids, i+1)
	}
	for _, id := range ids {
		cfg := Config{ID: id, Incarnation: id, HeartbeatInterval: detectorStep, ElectionTimeout: time.Second}
		n.members = append(n.members, &detectorMember{Detector: New(cfg, Roster{Members: ids, Voters: ids}, 0)})
	}
	n.run(2 * time.Second)
	return n
}

func (n *detectorNetwork) member(id uint64) *detectorMember { return n.members[id-1] }

// cut makes the link between two members lose large packets in both directions.
func (n *detectorNetwork) cut(a, b uint64) {
	n.losesProbes[[2]uint64{a, b}] = true
	n.losesProbes[[2]uint64{b, a}] = true
}

func (n *detectorNetwork) run(duration time.Duration) {
	for range duration / detectorStep {
		n.now += int64(detectorStep)
		n.commit++
		for _, m := range n.members {
			m.SetTime(n.now, 0)
		}
		for _, m := range n.members {
			if !m.crashed {
				n.step(m)
			}
		}
	}
}

func (n *detectorNetwork) step(m *detectorMember) {
	if !m.storesNothing {
		m.stored = n.commit
	}
	if !m.appliesNothing {
		m.applied = n.commit
	}
	leader := n.member(1)
	if m != leader { // a heartbeat and its response
		m.MessageReceived(leader.ID)
		leader.MessageReceived(m.ID)
		leader.AckReceived(m.ID, m.stored, n.commit)
	}
	m.ObserveWrite(m.writeTakes)
	facts := OwnFacts{Leader: 1, IsLeader: m == leader, Applied: m.applied, Commit: n.commit, LastIndex: n.commit, Paused: m.paused}
	if !m.StartCheck() || !m.Check(facts) {
		return
	}
	probe, _ := m.NextProbes()
	for _, to := range n.members {
		if to == m {
			continue
		}
		to.MessageReceived(m.ID)
		to.NoticeReceived(m.ID, m.OwnCondition(), m.applied)
		if !n.losesPings[[2]uint64{m.ID, to.ID}] {
			to.PingReceived(m.ID)
		}
		if !n.losesProbes[[2]uint64{m.ID, to.ID}] {
			to.ProbeReceived(m.ID, probe.Reports)
		}
	}
}

// Each case lets member 3 of three voters fail, and checks the verdict of the leader after a time.
func TestDetectorFindsFaults(t *testing.T) {
	t.Parallel()
	type network = detectorNetwork
	const soon, late = 2200 * time.Millisecond, 5 * time.Second
	for _, test := range []struct {
		name      string
		fail      func(n *network)
		after     time.Duration
		want      Fault
		tolerance int
	}{
		{"no failure", func(*network) {}, late, NoFault, 1},
		{"short silence", func(n *network) { n.member(3).crashed = true }, time.Second, NoFault, 1},
		{"crash", func(n *network) { n.member(3).crashed = true }, soon, FaultSilent, 0},
		{"closed connection", func(n *network) {
			n.member(3).crashed = true
			n.member(1).ConnectionClosed(3)
		}, 0, FaultSilent, 0},
		{"full disk", func(n *network) { n.member(3).SetExternalFault(FaultFull) }, detectorStep, FaultFull, 0},
		{"memory limit", func(n *network) { n.member(3).paused = true }, detectorStep, FaultMemory, 0},
		{"slow disk", func(n *network) { n.member(3).writeTakes = 900 * time.Millisecond }, late, NoFault, 1},
		{"stalled disk", func(n *network) { n.member(3).writeTakes = 1100 * time.Millisecond }, detectorStep, FaultStalled, 0},
		{"short delay of the state machine", func(n *network) { n.member(3).appliesNothing = true }, soon, NoFault, 1},
		{"blocked state machine", func(n *network) { n.member(3).appliesNothing = true }, 3200 * time.Millisecond, FaultApply, 0},
		{"large packets to the leader are lost", func(n *network) { n.losesProbes[[2]uint64{3, 1}] = true }, soon, FaultLink, 0},
		{"large packets from the leader are lost", func(n *network) { n.losesProbes[[2]uint64{1, 3}] = true }, soon, FaultLink, 0},
		{"blocked channel for entries", func(n *network) { n.losesPings[[2]uint64{1, 3}] = true }, soon, FaultLink, 0},
		{"slow channel for entries", func(n *network) {
			n.losesPings[[2]uint64{1, 3}] = true
			n.member(3).Receiving = func(from uint64) bool { return from == 1 }
		}, late, NoFault, 1},
		{"no acknowledgements", func(n *network) { n.member(3).storesNothing = true }, soon, FaultLog, 0},
		{"no link between the followers", func(n *network) { n.cut(2, 3) }, late, NoFault, 0},
		{"announced stop", func(n *network) { n.member(3).SetDeparture(Stopping) }, detectorStep, NoFault, 0},
		{"no majority stores entries", func(n *network) {
			n.member(2).storesNothing = true
			n.member(3).storesNothing = true
		}, soon, FaultLog, -1},
	} {
		t.Run(test.name, func(t *testing.T) {
			n := newDetectorNetwork(3)
			leader := n.member(1)
			test.fail(n)
			n.run(test.after)
			if got := leader.FaultOf(3); got != test.want {
				t.Errorf("the fault is %q, want %q", got, test.want)
			}
			if got := leader.Tolerance(false); got != test.tolerance {
				t.Errorf("the tolerance is %d, want %d", got, test.tolerance)
			}
		})
	}
}

func TestDetectorGradesVoters(t *testing.T) {
	t.Parallel()
	const failing, majority, clique, all = GradeFailing, GradeReachesMajority, GradeInMajorityClique, GradeReachesAll
	for _, test := range []struct {
		name string
		cuts [][2]uint64
		want []Grade // of each voter, as the leader 1 knows it
	}{
		{"all links work", nil, []Grade{all, all, all}},
		{"the followers have no link", [][2]uint64{{2, 3}}, []Grade{all, clique, clique}},
		{"only member 2 reaches all", [][2]uint64{{1, 3}}, []Grade{clique, all, failing}},
		{"the leader is cut off", [][2]uint64{{1, 2}, {1, 3}}, []Grade{failing, failing, failing}},
		{"the leader is in no majority clique", [][2]uint64{{1, 4}, {1, 5}, {2, 3}}, []Grade{majority, clique, clique, failing, failing}},
	} {
		n := newDetectorNetwork(uint64(len(test.want)))
		for _, link := range test.cuts {
			n.cut(link[0], link[1])
		}
		n.run(5 * time.Second)
		var got []Grade
		for _, m := range n.members {
			got = append(got, n.member(1).GradeOf(m.ID))
		}
		if !slices.Equal(got, test.want) {
			t.Errorf("%s: the grades are %v, want %v", test.name, got, test.want)
		}
	}
}

// The clients of a faulty voter gain nothing from a leader that has a link to it.
func TestLinkToFaultyVoterDoesNotAffectGrade(t *testing.T) {
	t.Parallel()
	n := newDetectorNetwork(3)
	n.cut(1, 3)
	n.member(3).SetExternalFault(FaultFull)
	n.run(5 * time.Second)
	if got := n.member(1).GradeOf(1); got != GradeReachesAll {
		t.Errorf("the grade of the leader is %v, want %v", got, GradeReachesAll)
	}
}

func TestLeaderThatAppliesNothingIsStuck(t *testing.T) {
	t.Parallel()
	n := newDetectorNetwork(3)
	leader := n.member(1)
	leader.appliesNothing = true
	n.run(stuckLimit*time.Second - detectorStep)
	if leader.IsStuck() {
		t.Error("the leader is stuck before the limit")
	}
	n.run(detectorStep)
	stuck := leader.IsStuck()
	if tolerance := leader.Tolerance(stuck); !stuck || tolerance != -1 {
		t.Errorf("stuck is %t and the tolerance is %d, want true and -1", stuck, tolerance)
	}
}

func TestDetectorRecognizesSlowCluster(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		voters uint64
		slow   []uint64
		want   bool
	}{
		{3, nil, false},
		{3, []uint64{1}, false},
		{3, []uint64{1, 2}, true},
		{5, []uint64{1, 2}, false},
		{5, []uint64{1, 2, 3}, true},
	} {
		n := newDetectorNetwork(test.voters)
		for _, id := range test.slow {
			n.member(id).writeTakes = 600 * time.Millisecond
		}
		n.run(time.Second)
		if got := n.member(1).OthersAreSlow(); got != test.want {
			t.Errorf("%v of %d voters are slow: othersAreSlow is %v, want %v", test.slow, test.voters, got, test.want)
		}
	}
}

// After a pause of its process, a leader blames no member for the silence, but relies on none
// before its next message.
func TestDetectorAfterPauseOfProcess(t *testing.T) {
	t.Parallel()
	n := newDetectorNetwork(3)
	leader := n.member(1)
	leader.SetTime(n.now+int64(time.Minute), int64(time.Minute))
	if !leader.Responds(3) || leader.StoresInTime(3) {
		t.Errorf("responds is %v and storesInTime is %v, want true and false", leader.Responds(3), leader.StoresInTime(3))
	}
	leader.MessageReceived(3)
	if got := leader.FaultOf(3); got != NoFault {
		t.Errorf("after a message, the fault is %q, want none", got)
	}
}

func TestManyStrangersDoNotSilenceMembers(t *testing.T) {
	n := newDetectorNetwork(3)
	leader := n.member(1)
	for stranger := range uint64(MaxPeers) {
		leader.MessageReceived(100 + stranger)
	}
	n.run(5 * time.Second)
	if fault := leader.FaultOf(2); fault != NoFault {
		t.Errorf("member 2 %v, want no fault", fault)
	}
}

// Member 4 is a new learner that has sent no report yet.
func TestProbesRelayOnlyReceivedReports(t *testing.T) {
	t.Parallel()
	leader := newDetectorNetwork(3).member(1)
	leader.SetRoster(Roster{Members: []uint64{1, 2, 3, 4}, Voters: []uint64{1, 2, 3}})
	probe, _ := leader.NextProbes()
	var authors []uint64
	for _, r := range probe.Reports {
		authors = append(authors, r.Member)
	}
	if want := []uint64{1, 2, 3}; !slices.Equal(authors, want) {
		t.Errorf("the probe has reports of the members %v, want %v", authors, want)
	}
}
