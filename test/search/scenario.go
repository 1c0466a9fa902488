package search

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	state "github.com/concord-kv/concord/internal/state/machine"
)

// scenario is everything that a seed determines.
type scenario struct {
	seed uint64
	settings
	rounds []round
}

// settings describe the cluster at its start.
type settings struct {
	// founders is the number of members that form the cluster. The latecomers join before the first round.
	founders, latecomers int
	level                uint32
	snapshotBytes        int64         // 0: the default
	deadAfter            time.Duration // 0: the default
	removeAfter          time.Duration // 0: the default
	leaderReads          bool
	canExchange          bool // see vfs.Mem
	latency              time.Duration
	// servers is true if the members serve clients over the network, and auth if these clients need tokens.
	servers, auth bool
	zones         int // 0: the members have no zones
	leaderZone    string
	lockTTL       time.Duration
}

// round is a time with faults, after which the cluster must recover.
type round struct {
	// pause is the longest time between two requests of a client. Some faults need an idle cluster.
	pause time.Duration
	// locks and jobs enable the clients of package coord.
	locks, jobs bool
	steps       []step
}

// step applies faults to one member at the same moment.
type step struct {
	at     time.Duration // from the start of the round until the step begins to wait for its moment
	moment moment
	// target is theLeader, anyMember or a number, which selects one of the machines that exist at that time.
	target int
	// repeats is the number of further times that the step waits for its moment.
	repeats int
	faults  []plannedFault
}

const (
	theLeader = -1
	// anyMember is the member on which the moment comes first.
	anyMember = -2
)

func (s settings) zoneOf(m *machine) string {
	if s.zones == 0 {
		return ""
	}
	return fmt.Sprintf("z%d", m.number/2%s.zones) // the first three machines have only two zones
}

type plannedFault struct {
	*fault
	lasts time.Duration
	seed  uint64 // for the details, such as the bit to flip
}

// faultWindow is the part of a round in which its steps begin.
const faultWindow = 8 * time.Second

func pick[T any](rng *rand.Rand, choices ...T) T { return choices[rng.IntN(len(choices))] }

// upTo returns a positive duration that is at most limit.
func upTo(rng *rand.Rand, limit time.Duration) time.Duration {
	return time.Duration(1+rng.Int64N(limit.Milliseconds())) * time.Millisecond
}

func newRand(seed uint64) *rand.Rand { return rand.New(rand.NewPCG(seed, 0)) }

// drawScenario enables a random subset of the faults, so that each of them is frequent in some scenarios.
// Source: Groce et al., "Swarm Testing", ISSTA 2012.
func drawScenario(seed uint64, faults []*fault) scenario {
	rng := newRand(seed)
	s := scenario{seed: seed, settings: settings{
		founders:      pick(rng, 1, 2, 2, 3, 3, 3, 3, 3, 3, 5),
		latecomers:    pick(rng, 0, 0, 0, 1, 1, 2),
		level:         pick[uint32](rng, 1, 2, 3, 4, 4, 4),
		snapshotBytes: pick[int64](rng, 0, 2<<10, 16<<10),
		deadAfter:     pick(rng, 0, 3*time.Second, 6*time.Second),
		leaderReads:   pick(rng, false, true),
		canExchange:   pick(rng, false, true, true),
		latency:       pick(rng, 100*time.Microsecond, time.Millisecond, 10*time.Millisecond),
		servers:       pick(rng, false, true),
		lockTTL:       pick(rng, 2*time.Second, 5*time.Second, 10*time.Second),
	}}
	s.auth = s.servers && pick(rng, false, true)
	if s.level >= state.Level3 {
		s.removeAfter = pick(rng, 0, s.deadAfter)
		s.zones = pick(rng, 0, 0, 3)
	}
	if s.zones > 0 {
		s.leaderZone = pick(rng, "", "z1")
	}
	var enabled []*fault
	for len(enabled) == 0 {
		share := pick(rng, 0.2, 0.4, 0.8)
		enabled = slices.DeleteFunc(slices.Clone(faults), func(*fault) bool { return rng.Float64() >= share })
	}
	for range 3 {
		s.rounds = append(s.rounds, drawRound(rng, enabled, faults))
	}
	return s
}

func drawRound(rng *rand.Rand, enabled, all []*fault) round {
	r := round{pause: pick(rng, 300*time.Millisecond, time.Second, 2*time.Second, 4*time.Second)}
	r.locks = pick(rng, false, false, true)
	r.jobs = pick(rng, false, false, true)
	// A round has one main fault, and only companions with which the cluster must keep its data and its majority.
	main := pick(rng, enabled...)
	companions := slices.DeleteFunc(slices.Clone(enabled), func(f *fault) bool { return !main.class.permits(f.class) })
	r.steps = append(r.steps, drawStep(rng, main))
	if main.class.permits(passing) {
		r.steps = append(drawTraps(rng, all), r.steps...)
	}
	revocation := slices.IndexFunc(all, func(f *fault) bool { return f.name == "revoke-lease" })
	if r.jobs && revocation >= 0 && main.class.permits(harmless) { // it matters only in these rounds
		r.steps = append(r.steps, drawStep(rng, all[revocation]))
	}
	if len(companions) == 0 {
		return r
	}
	for range 1 + rng.IntN(8) {
		s := drawStep(rng, pick(rng, companions...))
		for rng.IntN(3) == 0 {
			s.faults = append(s.faults, planFault(rng, pick(rng, companions...)))
		}
		r.steps = append(r.steps, s)
	}
	slices.SortStableFunc(r.steps, func(a, b step) int { return int(a.at - b.at) })
	return r
}

// traps are faults that strike any member, again and again, in moments that are too short for a fault at a random time.
// Source: the macro BUGGIFY of FoundationDB has the same purpose.
var traps = []struct {
	event  event
	faults []string // one of them
}{
	{membershipChange, []string{"kill", "power-failure", "blackout", "stop"}},
	{receivedSnapshot, []string{"kill", "power-failure", "blackout"}},
	{wonElection, []string{"snapshot", "snapshot", "isolation", "power-failure"}},
}

func drawTraps(rng *rand.Rand, all []*fault) (steps []step) {
	for _, trap := range traps {
		names := []string{pick(rng, trap.faults...), pick(rng, "", "", "isolation")}
		s := step{target: anyMember, moment: moment{event: trap.event, n: pick(rng, 1, 1, 2, 3)}, repeats: rng.IntN(4)}
		for _, f := range all {
			if slices.Contains(names, f.name) {
				s.faults = append(s.faults, planFault(rng, f))
			}
		}
		if len(s.faults) > 0 && rng.IntN(3) == 0 {
			steps = append(steps, s)
		}
	}
	return steps
}

func drawStep(rng *rand.Rand, f *fault) step {
	s := step{at: upTo(rng, faultWindow), target: pick(rng, theLeader, rng.IntN(60), rng.IntN(60)), faults: []plannedFault{planFault(rng, f)}}
	if f.class == passing {
		s.moment = pick(rng, moment{}, moment{}, moment{},
			moment{event: diskChange, n: 1 + rng.IntN(20)},
			moment{event: startupChange, n: 1 + rng.IntN(80)},
			moment{event: membershipChange, n: 1 + rng.IntN(2)})
	}
	if f.name == "recovery" && pick(rng, false, true, true) {
		s.target = anyMember
		s.moment = moment{event: pick(rng, receivedSnapshot, receivedSnapshot, membershipChange), n: 1}
	}
	if s.moment.event != "" && s.moment.event != diskChange {
		s.at = 0 // the other events are rare
	}
	return s
}

func planFault(rng *rand.Rand, f *fault) plannedFault {
	limit := pick(rng, 100*time.Millisecond, 3*time.Second, 6*time.Second, 15*time.Second)
	return plannedFault{fault: f, lasts: upTo(rng, limit), seed: rng.Uint64()}
}

func (s scenario) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "seed %d: %d founders, %d latecomers, level %d, latency %v\n", s.seed, s.founders, s.latecomers, s.level, s.latency)
	fmt.Fprintf(&b, "snapshot bytes %d, dead after %v, remove after %v, leader reads %v, exchange of files %v\n",
		s.snapshotBytes, s.deadAfter, s.removeAfter, s.leaderReads, s.canExchange)
	fmt.Fprintf(&b, "servers %v, authentication %v, TTL of locks %v, %d zones, leader zone %q\n",
		s.servers, s.auth, s.lockTTL, s.zones, s.leaderZone)
	for i, r := range s.rounds {
		fmt.Fprintf(&b, "round %d: clients pause for up to %v, locks %v, jobs %v\n", i+1, r.pause, r.locks, r.jobs)
		for _, step := range r.steps {
			fmt.Fprintf(&b, "  %v\n", step)
		}
	}
	return b.String()
}

func (s step) String() string {
	text := fmt.Sprintf("after %v, target %d", s.at, s.target)
	switch s.target {
	case theLeader:
		text = fmt.Sprintf("after %v, the leader", s.at)
	case anyMember:
		text = fmt.Sprintf("up to %d times, any member", 1+s.repeats)
	}
	if s.moment.event != "" {
		text += fmt.Sprintf(", at %s number %d", s.moment.event, s.moment.n)
	}
	for _, f := range s.faults {
		text += fmt.Sprintf("; %s (%v)", f.name, f.lasts)
	}
	return text
}
