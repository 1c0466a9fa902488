package simulator

import (
	"fmt"
	"slices"
	"time"

	"github.com/concord-kv/concord/internal/replica/core"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

// A run with Options.Shape checks this property: after the faults have ended, the autopilot
// restores the planned shape of the cluster (the number of voters, their distribution over zones,
// and the zone of the leader) without an operator, and then changes nothing.

// shapeSettings describes the cluster layout that the autopilot must maintain.
type shapeSettings struct {
	zones, voters, spares int
	leaderZone            string
}

// place describes the machine of a member. A member that rejoins with a new ID runs on the same
// machine, and keeps these values.
type place struct {
	zone      string
	neverVote bool
	moves     int // number of address changes
}

func (m *member) addr() string { return fmt.Sprintf("%s:%d", m.name(), 2380+m.place.moves) }

// drawShape chooses random numbers of zones, voters and spare learners for the autopilot to
// maintain. It does nothing unless Options.Shape is set.
func (set *runSettings) drawShape(o *Options) {
	if !o.Shape {
		return
	}
	r := newRandom(o.Seed, "shape")
	shape := &shapeSettings{spares: r.IntN(4)}
	set.members, set.election, set.tick = pick(r, 3, 3, 5), time.Second, 100*time.Millisecond
	set.autopilot = autopilotSettings{enabled: true, deadAfter: time.Duration(3+r.IntN(4)) * set.election, shape: shape}
	if o.Lasting {
		set.members = pick(r, 3, 3, 3, 5, 5, 7)
	}
	shape.zones, shape.voters = pick(r, 0, 2, 3, 3, 4), pick(r, 3, 3, 5)
	set.autopilot.removeAfter = pick[time.Duration](r, 2, 4) * set.autopilot.deadAfter
	if shape.zones > 0 {
		shape.leaderZone = pick(r, "", "a", "b")
	}
	if o.Lasting {
		shape.voters, shape.spares, set.autopilot.removeAfter = set.members, pick(r, 0, 0, 1, 2), time.Hour
	}
	// Use fewer requests and snapshots, to make the simulation faster.
	l := &set.workload
	l.clients, l.pause, l.watchers, l.leaseHolders, l.valueBytes, l.compactInterval, l.authInterval = 1, 2*time.Second, 0, 0, 0, 0, 0
	set.replica.snapshotBytes, set.replica.segmentBytes = max(set.replica.snapshotBytes, 16<<10), 64<<10
	set.network.queue = 4096
}

func (s *simulation) configureShape() {
	if !s.options.Shape {
		return
	}
	for i := range s.faults { // make faults rare, because the autopilot acts only between faults
		s.faults[i].interval = max(s.faults[i].interval, 40*time.Second)
	}
	s.faults = append(s.faults,
		fault{name: "zone-outage", interval: 20 * time.Second, inject: (*simulation).faultZoneOutage},
		fault{name: "new-address", interval: 20 * time.Second, inject: (*simulation).faultNewAddress})
}

func (s *simulation) newPlace(number int) (p place) {
	shape := s.settings.autopilot.shape
	if shape == nil {
		return p
	}
	if shape.zones > 0 {
		p.zone = string(rune('a' + s.faultRand.IntN(shape.zones)))
	}
	p.neverVote = number >= s.settings.members && s.faultRand.chance(0.2)
	return p
}

func (s *simulation) addSpares() {
	if shape := s.settings.autopilot.shape; shape != nil {
		for range shape.spares {
			s.joinLater(s.addMember())
		}
	}
}

// faultZoneOutage stops or disconnects all members of a zone, or a single member if there are no
// zones. The outage lasts one to five times deadAfter, the time after which the autopilot considers
// a member dead.
func (s *simulation) faultZoneOutage() {
	target := s.faultTarget()
	affected := func(m *member) bool { return m == target || m.place.zone != "" && m.place.zone == target.place.zone }
	duration := s.faultRand.between(s.settings.autopilot.deadAfter, 5*s.settings.autopilot.deadAfter)
	if s.faultRand.chance(0.5) {
		s.partitionFor(duration, func(from, to *member) bool { return affected(from) != affected(to) })
		return
	}
	for _, m := range s.members {
		if affected(m) && m.running() {
			m.crash(crashPowerLoss)
			s.loop.after(duration, m.start)
		}
	}
}

// faultNewAddress changes the address of a member. The simulator does not run the transport, so it
// blocks all messages to the member for a random time instead. This imitates the time that the
// other members need to learn the new address.
func (s *simulation) faultNewAddress() {
	m := s.faultTarget()
	m.place.moves++
	s.logf("%s gets the address %s", m, m.addr())
	s.partitionFor(s.faultRand.between(0, 2*s.settings.autopilot.deadAfter), func(_, to *member) bool { return to == m })
}

// publishAddr keeps the address of the member in the member list up to date.
func (p *process) publishAddr() {
	m, s := p.member, p.member.sim
	if !s.options.Shape || s.clientsStopped {
		return
	}
	p.after(2*s.settings.election, p.publishAddr)
	if slices.ContainsFunc(p.machine.Members(), func(e kv.Member) bool { return uint64(e.ID) == m.id && e.PeerAddrs[0] != m.addr() }) {
		update := machine.MemberChange{Op: machine.UpdateMember, Member: kv.Member{ID: kv.MemberID(m.id), PeerAddrs: []string{m.addr()}}}
		m.proposeConfChange(&core.ConfChange{Context: machine.EncodeMembers(nil, update)}, func(error) {})
	}
}

// checkShape checks that the cluster settles on the voters, zones and leader that shapeSettings
// asks for.
func (s *simulation) checkShape() {
	// The autopilot acts within 12 election timeouts, so a cluster that is unchanged for this long
	// has settled.
	const restTimeouts, maxTimeouts = 12, 200
	rested, last, problem := 0, runStats{}, ""
	for i := 0; rested < restTimeouts; i++ {
		if i == maxTimeouts {
			violate("the cluster has not come to rest in its planned shape: %s", problem)
		}
		s.loop.run(s.loop.now + int64(s.settings.election))
		rested++
		if now := s.shapeProblem(); now != "" {
			rested, problem = 0, now
		} else if s.stats.autopilotChanges != last.autopilotChanges || s.stats.elections != last.elections {
			rested, problem = 0, "the voters or the leader change again and again"
		}
		last = s.stats
	}
}

// shapeProblem describes how the voters, zones or leader differ from the plan in shapeSettings. It
// returns "" if they match.
func (s *simulation) shapeProblem() string {
	shape, leader := s.settings.autopilot.shape, s.leader()
	if leader == nil || len(s.conf.GetVotersOutgoing()) > 0 {
		return "no leader, or a joint configuration"
	}
	list := leader.process.machine.Members()
	var voters, spares []*member
	lost, perZone := 0, map[string]int{}
	for _, m := range s.members {
		votes := slices.Contains(s.conf.GetVoters(), m.id)
		switch {
		case m.retired && votes:
			lost++
		case m.retired && m.inCluster():
			return fmt.Sprintf("%s has stopped permanently, but is still a learner", m)
		case m.retired:
		case !slices.ContainsFunc(list, func(e kv.Member) bool { return uint64(e.ID) == m.id && e.PeerAddrs[0] == m.addr() }):
			return fmt.Sprintf("%s is not in the member list with its address", m)
		case votes && m.place.neverVote:
			violate("%s has a vote, but should never vote", m)
		case votes:
			voters = append(voters, m)
			perZone[m.place.zone]++
		case !m.place.neverVote:
			spares = append(spares, m)
		}
	}
	n := len(voters) + lost
	switch {
	case lost > 0 && len(spares) > 0, n < shape.voters && len(spares) > 1, n > shape.voters:
		return fmt.Sprintf("%d voters, %d lost voters and %d spares, but %d voters are planned", len(voters), lost, len(spares), shape.voters)
	case shape.leaderZone != "" && leader.place.zone != shape.leaderZone &&
		slices.ContainsFunc(append(spares, voters...), func(m *member) bool { return m.place.zone == shape.leaderZone }):
		return fmt.Sprintf("the leader %s is not in zone %s", leader, shape.leaderZone)
	}
	for _, spare := range spares {
		if slices.ContainsFunc(voters, func(m *member) bool { return perZone[m.place.zone] > perZone[spare.place.zone]+1 }) {
			return fmt.Sprintf("the zones have the voters %v, although zone %s has a spare", perZone, spare.place.zone)
		}
	}
	return ""
}
