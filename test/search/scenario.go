package search

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/concord-kv/concord/internal/sys/bounds"
)

// scenario is everything that a seed determines.
type scenario struct {
	settings
	dimensions []string // their names
	// formation contains the faults that are injected while the initial members form the cluster.
	formation round
	rounds    []round
}

// settings describe the cluster at its start.
type settings struct {
	seed uint64
	// founders is the number of members that form the cluster. latecomers is the number of members
	// that join it before the first round of faults.
	founders, latecomers int
	level                uint32
	snapshotBytes        int64         // 0: the default
	deadAfter            time.Duration // 0: the default
	removeAfter          time.Duration // 0: the default
	leaderReads          bool
	canExchange          bool // see vfs.Mem
	latency              time.Duration
	syncTime             time.Duration // of a disk without a fault
	// servers is true if the members serve clients over the network. auth is true if these clients
	// need access tokens.
	servers, auth bool
	backups       bool // the members have a schedule for backups
	zones         int  // 0: the members have no zones
	leaderZone    string
	lockTTL       time.Duration

	// The dimensions set the remaining fields. A zero value turns its dimension off.
	bounds       map[bounds.Bound]int
	maxRoundTrip time.Duration // between two members
	slowSender   int           // the number of the machine that has uplinkRate
	uplinkRate   int64         // in bytes per second
	lookupTime   time.Duration
	loadTime     time.Duration // of the snapshot, at each start
	clocksDiffer bool
	steadyWrites bool
	discovers    bool
	managed      bool // see managed.go
	users        bool
}

// round is one phase of a scenario: clients send requests while faults are injected, and afterwards
// the cluster must recover.
type round struct {
	// pause is the longest time between two requests of a client. It is long in some rounds,
	// because some bugs appear only in an idle cluster.
	pause time.Duration
	// locks enables the clients that compete for a lock, and jobs enables those that use a job
	// queue. Both use package coord.
	locks, jobs bool
	// inspection enables the clients that read the cluster status and the change history.
	inspection bool
	steps      []step
}

// step is a group of faults that are injected into one member at the same time.
type step struct {
	at     time.Duration // from the start of the round until the step begins to wait for its moment
	moment moment
	// target selects the affected machine. It is theLeader, anyMember, or an index into the
	// machines in use, modulo their number.
	target int
	// repeats is how many more times the faults are injected after the first time. Each repetition
	// waits for the triggering event again.
	repeats int
	faults  []plannedFault
}

const (
	theLeader = -1
	// anyMember selects the first member on which the event that triggers the fault occurs.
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

// faultWindow limits the planned start times of faults, measured from the start of a test round. A
// fault that also waits for a triggering event can begin later.
const faultWindow = 8 * time.Second

func pick[T any](rng *rand.Rand, choices ...T) T { return choices[rng.IntN(len(choices))] }

// upTo returns a positive duration that is at most limit.
func upTo(rng *rand.Rand, limit time.Duration) time.Duration {
	return time.Duration(1+rng.Int64N(limit.Milliseconds())) * time.Millisecond
}

func newRand(seed uint64) *rand.Rand { return rand.New(rand.NewPCG(seed, 0)) }

// drawScenario generates the random scenario for a seed. It enables only a random subset of the
// faults, so that each fault is frequent in some scenarios. Source: Groce et al., "Swarm Testing",
// ISSTA 2012.
func drawScenario(seed uint64, selected selection) scenario {
	rng := newRand(seed)
	s := scenario{settings: settings{
		seed:          seed,
		founders:      pick(rng, 1, 2, 2, 3, 3, 3, 3, 3, 3, 5),
		latecomers:    pick(rng, 0, 0, 0, 1, 1, 2),
		level:         pick[uint32](rng, 1, 2, 3, 4, 5, 5),
		snapshotBytes: pick[int64](rng, 0, 2<<10, 16<<10),
		deadAfter:     pick(rng, 0, 3*time.Second, 6*time.Second),
		leaderReads:   pick(rng, false, true),
		canExchange:   pick(rng, false, true, true),
		latency:       pick(rng, 100*time.Microsecond, time.Millisecond, 10*time.Millisecond),
		syncTime:      pick(rng, 0, time.Millisecond, 20*time.Millisecond),
		servers:       pick(rng, false, true),
		backups:       pick(rng, false, false, true),
		lockTTL:       pick(rng, 2*time.Second, 5*time.Second, 10*time.Second),
	}}
	s.auth = s.servers && pick(rng, false, true)
	s.removeAfter = pick(rng, 0, s.deadAfter)
	s.zones = pick(rng, 0, 0, 3)
	if s.zones > 0 {
		s.leaderZone = pick(rng, "", "z1")
	}
	s.drawDimensions(selected)
	s.deadAfter = s.scaled(s.deadAfter)
	s.removeAfter = s.scaled(s.removeAfter)
	s.lockTTL = s.scaled(s.lockTTL)
	faults := slices.DeleteFunc(slices.Clone(allFaults), func(f *fault) bool { return selected.omits(f.name) || !f.fits(s.settings) })
	var enabled []*fault
	for len(enabled) == 0 {
		share := pick(rng, 0.2, 0.4, 0.8)
		enabled = slices.DeleteFunc(slices.Clone(faults), func(*fault) bool { return rng.Float64() >= share })
	}
	d := drawer{rng: rng, all: faults, enabled: enabled, trapShare: pick(rng, 0.1, 0.4, 0.9)}
	d.forced = slices.DeleteFunc(slices.Clone(faults), func(f *fault) bool { return !selected.forces(f.name) })
	if pick(rng, false, false, true) {
		s.formation.steps = d.companions(func(f *fault) bool { return f.class == passing })
	}
	for range s.roundCount() {
		s.rounds = append(s.rounds, d.round())
	}
	return s
}

// roundCount gives fewer rounds to the scenarios whose dimensions cost much CPU time.
func (s settings) roundCount() int {
	switch {
	case s.discovers: // each call between members has a TLS handshake
		return 1
	case s.steadyWrites, s.loadTime > 0, s.lookupTime > 0:
		return 2
	}
	return 3
}

// drawer draws the steps of one scenario.
type drawer struct {
	rng *rand.Rand
	// all contains every kind of fault. enabled is the random subset from which this scenario
	// chooses most of its faults.
	all, enabled []*fault
	forced       []*fault // if there are any, each round is built around one of them
	trapShare    float64
}

// round chooses the faults for one test round at random: a main fault and some additional ones.
// Their combined damage stays within what Concord promises to survive.
func (d drawer) round() round {
	r := round{pause: pick(d.rng, 300*time.Millisecond, time.Second, 2*time.Second, 4*time.Second)}
	r.locks = pick(d.rng, false, false, true)
	r.jobs = pick(d.rng, false, false, true)
	r.inspection = pick(d.rng, false, true)
	main := d.mainFault()
	lastsMinutes := slices.Contains([]string{"restarts", "lasting-failure", "slow-minority"}, main.name)
	if lastsMinutes { // busy clients would be costly
		r.pause = max(r.pause, 2*time.Second)
	}
	permitted := func(f *fault) bool { return main.class.permits(f.class) }
	r.steps = append(r.steps, drawStep(d.rng, main))
	if main.class == destroying && pick(d.rng, false, false, true) {
		return r // a change of the leader often hides that a member has lost entries
	}
	if main.class.permits(passing) {
		r.steps = append(d.traps(), r.steps...)
	}
	var causes []string
	for _, s := range r.steps {
		if pick(d.rng, false, true) {
			causes = append(causes, causesOf[s.moment.event]...)
		}
	}
	if r.jobs {
		causes = append(causes, "revoke-lease") // it matters only in these rounds
	}
	for _, name := range causes {
		if f := named(d.all, name); f != nil && permitted(f) {
			s := drawStep(d.rng, f)
			s.target = pick(d.rng, s.target, theLeader)
			r.steps = append(r.steps, s)
		}
	}
	r.steps = append(r.steps, d.companions(permitted)...)
	slices.SortStableFunc(r.steps, func(a, b step) int { return int(a.at - b.at) })
	return r
}

// mainFault randomly selects the fault around which a test round is built. Some faults cannot be
// injected on top of another one, so this is their only chance; they get three times the weight.
func (d drawer) mainFault() *fault {
	if len(d.forced) > 0 {
		return pick(d.rng, d.forced...)
	}
	rare := slices.DeleteFunc(slices.Clone(d.enabled), func(f *fault) bool { return !f.class.needsOwnRound() })
	return pick(d.rng, slices.Concat(d.enabled, rare, rare)...)
}

func (d drawer) companions(permitted func(*fault) bool) (steps []step) {
	faults := slices.DeleteFunc(slices.Clone(d.enabled), func(f *fault) bool { return !permitted(f) })
	if len(faults) == 0 {
		return nil
	}
	for range 1 + d.rng.IntN(8) {
		s := drawStep(d.rng, pick(d.rng, faults...))
		for d.rng.IntN(3) == 0 {
			s.faults = append(s.faults, planFault(d.rng, pick(d.rng, faults...)))
		}
		steps = append(steps, s)
	}
	return steps
}

// named returns nil if no fault has the name.
func named(faults []*fault, name string) *fault {
	if i := slices.IndexFunc(faults, func(f *fault) bool { return f.name == name }); i >= 0 {
		return faults[i]
	}
	return nil
}

// causesOf maps a rare event, such as receiving a snapshot, to the faults that provoke it. If a
// step of a scenario waits for such an event, one of these faults can be added to make the event
// happen.
var causesOf = map[event][]string{
	membershipChange: {"join"},
	lateChange:       {"missed-changes"},
	receivedSnapshot: {"lag"},
}

// traps lists events, such as a won election, that can trigger a fault at once. A fault at a random
// time would rarely hit the short moment after such an event. Source: the macro BUGGIFY of
// FoundationDB has the same purpose.
var traps = []struct {
	event  event
	faults []string // one of them
}{
	{membershipChange, []string{"kill", "power-failure", "blackout", "stop", "isolated-start"}},
	{lateChange, []string{"isolated-start", "isolated-start", "blackout"}},
	{receivedSnapshot, []string{"kill", "power-failure", "blackout", "isolated-start"}},
	{wonElection, []string{"isolation", "power-failure"}},
	{newTerm, []string{"snapshot", "snapshot", "power-failure"}},
}

func (d drawer) traps() (steps []step) {
	for _, trap := range traps {
		s := step{target: anyMember, moment: moment{event: trap.event, n: pick(d.rng, 1, 1, 1, 1, 2, 3)}, repeats: d.rng.IntN(4)}
		for _, name := range []string{pick(d.rng, trap.faults...), pick(d.rng, "", "", "isolation")} {
			if f := named(d.all, name); f != nil {
				s.faults = append(s.faults, planFault(d.rng, f))
			}
		}
		if len(s.faults) > 0 && d.rng.Float64() < d.trapShare {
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
	if f.class == lasting {
		s.target = pick(rng, s.target, theLeader)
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
	fmt.Fprintf(&b, "seed %d: %d founders, %d latecomers, level %d, latency %v, sync time %v\n",
		s.seed, s.founders, s.latecomers, s.level, s.latency, s.syncTime)
	fmt.Fprintf(&b, "snapshot bytes %d, dead after %v, remove after %v, leader reads %v, exchange of files %v\n",
		s.snapshotBytes, s.deadAfter, s.removeAfter, s.leaderReads, s.canExchange)
	fmt.Fprintf(&b, "servers %v, authentication %v, backups %v, TTL of locks %v, %d zones, leader zone %q\n",
		s.servers, s.auth, s.backups, s.lockTTL, s.zones, s.leaderZone)
	b.WriteString(s.describeDimensions())
	for _, step := range s.formation.steps {
		fmt.Fprintf(&b, "formation: %v\n", step)
	}
	for i, r := range s.rounds {
		fmt.Fprintf(&b, "round %d: clients pause for up to %v, locks %v, jobs %v, inspection %v\n", i+1, r.pause, r.locks, r.jobs, r.inspection)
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
