package simulator

import (
	"fmt"
	"slices"
	"time"

	"github.com/concord-kv/concord/internal/replica/core"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

// A run with Options.Lasting injects failures that never end. It checks that the guarantees
// "Progress", "True status" and "Safe changes" hold during these failures, which a run with
// temporary failures cannot show. Source of the method:
// tigerbeetle.com/blog/2023-07-06-simulation-testing-for-liveness.

// These are the time limits within which the cluster must meet its guarantees, such as accepting
// writes again after a permanent failure. Their unit is the election timeout.
const (
	progressLimit = 10
	truthLimit    = 5
	stopLimit     = 5
)

func (s *simulation) runLasting() {
	s.require(100, "the cluster does not reach its shape", func() bool { return s.shapeProblem() == "" && len(s.activeConfs) == 1 })
	s.wait(1 + s.faultRand.Float64())
	scenario := pick(s.faultRand, s.checkMajorityServes, s.checkMajorityServes, s.checkMajorityServes, s.checkTruth, s.checkTruth,
		s.checkConcurrentChanges, s.checkDeployment, s.checkSlowCluster)
	scenario()
}

func (s *simulation) wait(timeouts float64) {
	s.loop.run(s.loop.now + int64(timeouts*float64(s.settings.election)))
}

// require continues the simulation until done returns true. If that takes more than the given
// number of election timeouts, it reports problem as a violation.
func (s *simulation) require(timeouts int, problem string, done func() bool) {
	for i := 0; !done(); i++ {
		if i == 4*timeouts {
			violate("%s within %d election timeouts; the leader is %v, the voters are %v", problem, timeouts, s.leader(), s.voters())
		}
		s.wait(0.25)
	}
}

// voters returns the voters in random order. With a probability of 50%, it then moves the leader to
// the front.
func (s *simulation) voters() (voters []*member) {
	for _, i := range s.faultRand.Perm(len(s.conf.GetVoters())) {
		voters = append(voters, s.memberByID(s.conf.GetVoters()[i]))
	}
	if i := slices.Index(voters, s.leader()); i >= 0 && s.faultRand.chance(0.5) {
		voters[0], voters[i] = voters[i], voters[0]
	}
	return voters
}

// requireWrites sends a write to each given member, and reports a violation if too few succeed in
// time. The time limit is in election timeouts.
func (s *simulation) requireWrites(problem string, members []*member, count, timeouts int) {
	pending, done := map[*member]bool{}, map[*member]bool{}
	s.require(timeouts, fmt.Sprintf("%s: no write through %d of %v", problem, count, members), func() bool {
		for _, m := range members {
			if pending[m] || !m.running() {
				continue
			}
			pending[m] = true
			// The value is larger than a jumbo frame.
			put := kv.Op{Kind: kv.OpPut, Key: []byte("large1"), Value: fmt.Appendf(make([]byte, 9100), "%v %d", m, s.loop.now)}
			m.propose(s.registerCommand(&command{txn: &kv.Txn{Success: []kv.Op{put}}}), func(_ any, err error) {
				pending[m] = err == nil
				if err == nil {
					done[m] = true
				}
			})
		}
		return len(done) >= count
	})
}

// checkMajorityServes injects permanent failures into a minority of the voters, and checks that the
// other voters keep accepting writes. It also checks that the leader stops changing, and that spare
// learners replace the voters that do not work.
func (s *simulation) checkMajorityServes() {
	fail := s.failMinority
	if s.faultRand.chance(0.1) {
		fail = s.loseEntriesOfLeader
	}
	majority, broken := fail()
	s.requireWrites("progress", majority, len(majority), progressLimit)
	before := s.stats
	for range 5 {
		s.wait(5)
		// Skip members that the autopilot has demoted in the meantime. Only voters are guaranteed
		// to make progress.
		majority = slices.DeleteFunc(majority, func(m *member) bool { return !slices.Contains(s.conf.GetVoters(), m.id) })
		s.requireWrites("progress", majority, len(majority), progressLimit)
	}
	if n := s.stats.elections - before.elections; n > 3 {
		violate("progress: the leader has changed %d more times", n)
	}
	s.require(20, "no spare replaces a voter that does not work", func() bool {
		isSpare := func(m *member) bool {
			return !m.failed && !m.place.neverVote && slices.Contains(s.conf.GetLearners(), m.id)
		}
		return !slices.ContainsFunc(s.members, isSpare) ||
			!slices.ContainsFunc(broken, func(m *member) bool { return slices.Contains(s.conf.GetVoters(), m.id) })
	})
}

// checkTruth checks that the leader tells the truth about how many more voters can fail. It stops
// that many voters, and requires that writes still succeed.
func (s *simulation) checkTruth() {
	majority, _ := s.failMinority()
	s.requireWrites("progress", majority, len(majority), progressLimit)
	s.wait(truthLimit + 5*s.faultRand.Float64())
	var peers core.Peers
	s.require(progressLimit, "no leader reports the tolerance", func() bool {
		if leader := s.leader(); leader != nil {
			peers = leader.process.core.Peers()
		}
		return peers.Term != 0
	})
	if peers.Tolerance < 0 {
		violate("truth: the status reports a lost majority")
	}
	for _, m := range s.voters()[:peers.Tolerance] {
		m.loseData()
	}
	s.requireWrites(fmt.Sprintf("truth: the status promised %d failures", peers.Tolerance), s.voters(), 1, progressLimit)
}

// checkConcurrentChanges injects permanent failures into a minority of the voters, and then
// requests the removal or demotion of most other voters at the same time. The cluster must still
// accept writes afterwards.
func (s *simulation) checkConcurrentChanges() {
	majority, _ := s.failMinority()
	s.requireWrites("progress", majority, len(majority), progressLimit)
	s.wait(truthLimit)
	op := machine.RemoveMember
	if s.faultRand.chance(0.5) {
		op = machine.DemoteMember
	}
	for range 12 {
		for _, m := range majority {
			if leader := s.leader(); leader != nil && leader != m && slices.Contains(s.conf.GetVoters(), m.id) {
				entry := kv.Member{ID: kv.MemberID(m.id), Demoted: op == machine.DemoteMember}
				leader.proposeConfChange(confChange(0, machine.MemberChange{Op: op, Member: entry}), func(error) {})
			}
		}
		s.wait(0.25)
	}
	s.requireWrites("safe changes", s.members, 1, progressLimit)
}

// checkDeployment simulates a rolling deployment: it replaces all members by new ones, in groups of
// one, two or all members. It checks that the new members accept writes.
func (s *simulation) checkDeployment() {
	old := slices.Clone(s.members)
	if len(old) > 5 {
		s.checkTruth()
		return
	}
	for batch := range slices.Chunk(old, pick(s.faultRand, 1, 2, len(old))) {
		var added []*member
		for _, m := range batch {
			next := s.addMember()
			next.place.neverVote, added = m.place.neverVote, append(added, next)
			next.start()
			s.requestJoin(next)
		}
		s.requireWrites("a new member", added, len(added), 30)
		for _, m := range batch {
			m.process.stop(m.loseData)
		}
		s.require(stopLimit+1, "a stop does not end", func() bool { return !slices.ContainsFunc(batch, (*member).running) })
		s.requireWrites("clean stops", added, len(added), progressLimit)
	}
}

// checkSlowCluster checks that a cluster whose disks are all slow keeps its leader.
func (s *simulation) checkSlowCluster() {
	delay, before := s.faultRand.between(s.settings.election/4, 4*s.settings.election), s.stats.elections
	s.logf("all disks need %v", delay)
	for _, m := range s.members {
		m.disk.delay = delay
	}
	for range 3 {
		s.requireWrites("slow disks", s.voters(), 1, 40)
		s.wait(3 * s.faultRand.Float64())
	}
	if s.stats.elections != before {
		violate("a cluster whose disks all need %v has changed its leader", delay.Round(time.Millisecond))
	}
}
