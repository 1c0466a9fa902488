package simulator

import (
	"slices"
	"time"

	"github.com/concord-kv/concord/internal/replica/core"
	"github.com/concord-kv/concord/internal/replica/detector"
)

// failMinority injects permanent failures into a random minority of the voters. It returns a
// majority of unharmed voters, and the voters that are now unusable.
func (s *simulation) failMinority() (majority, broken []*member) {
	voters := s.voters()
	outside := (len(voters) - 1) / 2
	for _, m := range voters[:1+s.faultRand.IntN(outside)] {
		m.failed = true
		// Inject a permanent fault into m. The result is true if m now cannot work, no matter which
		// member leads.
		if s.failForGood(m, voters) {
			broken = append(broken, m)
		}
	}
	return voters[outside:], broken
}

// loseEntriesOfLeader permanently drops the large append messages of the leader. Small messages
// still arrive, so the failure detector's test messages do not reveal this failure.
func (s *simulation) loseEntriesOfLeader() (majority, broken []*member) {
	leader := s.leader()
	s.logf("the large entries of %s are lost for good", leader)
	for to := range maxMembers {
		s.network.links[leader.number][to][channelAppend].maxBytes = 4000
	}
	return slices.DeleteFunc(s.voters(), func(m *member) bool { return m == leader }), nil
}

func (s *simulation) failForGood(m *member, voters []*member) (broken bool) {
	r, forever := s.faultRand, s.loop.now+int64(time.Hour)
	kind := pick(r, "crash", "pause", "hung disk", "slow disk", "full disk", "blocked appends", "links", "links", "links", "links", "links")
	s.logf("%s fails for good: %s", m, kind)
	switch kind {
	case "crash":
		m.crash(pick(r, crashKill, crashPowerLoss))
		m.loseData()
	case "pause":
		m.pause()
	case "hung disk":
		m.disk.stalledUntil = forever
	case "slow disk":
		m.disk.delay = r.logUniform(s.settings.election/5, 8*s.settings.election)
		return false
	case "full disk":
		m.disk.fill(forever)
		m.process.step(core.Input{Kind: core.InputFault, ID: uint64(detector.FaultFull)})
	case "blocked appends":
		for to := range maxMembers {
			s.network.links[m.number][to][channelAppend].maxBytes = 1
		}
	default:
		others, all := slices.DeleteFunc(slices.Clone(voters), func(*member) bool { return r.chance(0.5) }), r.chance(0.3)
		if all {
			others = s.members
		}
		s.failLinks(m, others)
		return all
	}
	return true
}

// failLinks permanently damages the network between m and the members in others. It randomly
// chooses whether all messages or only large ones are lost, and whether this affects one direction
// or both.
func (s *simulation) failLinks(m *member, others []*member) {
	r := s.faultRand
	maxBytes, blocks, directions := pick(r, 0, 0, 1400, 8500), r.chance(0.5), pick(r, []int{0}, []int{1}, []int{0, 1})
	s.logf("links of %s to %v: directions %v lose messages above %d bytes (blocking: %v)", m, others, directions, maxBytes, blocks)
	for _, other := range others {
		ends := [2]int{m.number, other.number}
		for _, d := range directions {
			if maxBytes == 0 {
				s.network.cut(ends[d], ends[1-d], cutDrop)
			}
			for channel := range channelCount {
				l := s.network.link(route{ends[d], ends[1-d], channel})
				l.maxBytes, l.blocks = maxBytes, blocks
			}
		}
	}
}
