package simulator

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/concord-kv/concord/internal/cluster/bootstrap"
)

// formationSettings configures one simulation of a cluster bootstrap. The values are derived from
// the random seed.
type formationSettings struct {
	processes int
	// The field expect is the number of initial members, or 0 if the servers use a static list of
	// peers.
	expect     int
	timeouts   bootstrap.Timeouts
	startTimes []time.Duration
	// These flags select special scenarios:
	//   - misconfigured: the servers have contradictory settings.
	//   - single: a server that finds no other server may form a one-member cluster.
	misconfigured, single bool
	// usePlaceholders is true if a new cluster reserves member IDs for servers that have not
	// started yet. Otherwise, these servers join with new IDs.
	usePlaceholders bool
	changeAddrs     bool
	formationIO
	formationFaults
	// maxDuration is how long the servers may take to form the cluster, and duration is how long
	// they took. Both are in virtual time, and start when the simulator stops injecting faults.
	maxDuration, duration time.Duration
}

// formationIO contains the properties of the simulated network and disks.
type formationIO struct {
	queryInterval, discoveryTime, latency, syncTime time.Duration
	dropRate, duplicateRate, slowRate               float64
}

// formationFaults configures the faults. Intervals are mean times between faults; 0 means never.
type formationFaults struct {
	faultTime                                                    time.Duration
	crashInterval, downtime, diskLossInterval, partitionInterval time.Duration
	maxDiskLosses                                                int     // maximum number of lost disks
	loseProposerRate                                             float64 // probability that the proposer loses its disk just after it has formed the cluster
}

func (set *formationSettings) String() string {
	return fmt.Sprintf("processes=%d expect=%d timeouts=%+v starts=%v misconfigured=%v placeholders=%v changeAddrs=%v io=%+v faults=%+v",
		set.processes, set.expect, set.timeouts, set.startTimes, set.misconfigured, set.usePlaceholders, set.changeAddrs, set.formationIO, set.formationFaults)
}

func (set *formationSettings) bootstrapSettings(p *formationProcess) bootstrap.Settings {
	s := bootstrap.Settings{ClusterName: "g", Name: p.name, ClientAddrs: []string{"c" + p.name}, Timeouts: set.timeouts}
	if set.expect > 0 {
		s.Expect, s.Addrs = set.expect, []string{p.addr}
		if set.misconfigured && p.number == 0 {
			s.Expect++
		}
		return s
	}
	s.Peers = map[string][]string{}
	for _, q := range p.sim.processes {
		if set.misconfigured && p.number < 3 && q.number >= 3 {
			continue // the misconfiguration: the first three processes do not list the others
		}
		s.Peers[q.name] = []string{q.addr}
	}
	return s
}

// allowsOneCluster reports whether the settings make it impossible to form two clusters. The
// argument is the number of member IDs that the simulated servers have created so far.
func (set *formationSettings) allowsOneCluster(identities int) bool {
	return set.expect == 0 && !set.misconfigured || set.single || 2*set.expect > identities
}

// formationKinds maps the name of each scenario to the function that selects its settings. The name
// is part of the random seed, so renaming a scenario changes all its runs.
var formationKinds = map[string]func(set *formationSettings, seed uint64, r random){
	"five":     kindFive,
	"ten":      kindTen,
	"three":    kindThree,
	"alone":    kindAlone,
	"list":     kindList,
	"wiped":    kindWiped,
	"relist":   kindRelist,
	"islands":  kindIslands,
	"late":     kindLate,
	"mistaken": kindMistaken,
}

// FormationKinds returns the valid values of [FormationOptions.Kind].
func FormationKinds() []string { return slices.Sorted(maps.Keys(formationKinds)) }

func drawFormationSettings(kind string, seed uint64, r random) formationSettings {
	set := formationSettings{
		// This is several times the sum of all timeouts.
		maxDuration: 3 * time.Minute,
		formationIO: formationIO{
			queryInterval: pick(r, 100*time.Millisecond, 300*time.Millisecond), discoveryTime: r.logUniform(100*time.Millisecond, 3*time.Second),
			latency: r.logUniform(20*time.Microsecond, 200*time.Millisecond), syncTime: r.logUniform(50*time.Microsecond, 100*time.Millisecond),
			dropRate: pick(r, 0, 0.01, 0.1, 0.3), duplicateRate: pick(r, 0, 0.01, 0.1), slowRate: pick(r, 0, 0.01, 0.1),
		},
		formationFaults: formationFaults{
			faultTime: r.logUniform(time.Second, 15*time.Second), downtime: r.logUniform(10*time.Millisecond, 3*time.Second),
			crashInterval: pick(r, 0, 100*time.Millisecond, time.Second), partitionInterval: pick(r, 0, 300*time.Millisecond, 2*time.Second),
		},
	}
	formationKinds[kind](&set, seed, r)
	return set
}

// drawStartTimes selects random start times.
func (set *formationSettings) drawStartTimes(r random) {
	within := r.logUniform(10*time.Millisecond, set.faultTime)
	for range set.processes {
		set.startTimes = append(set.startTimes, r.between(0, within))
	}
}

// kindFive configures a scenario with five servers, of which three are the initial members.
func kindFive(set *formationSettings, _ uint64, r random) {
	set.processes, set.expect, set.changeAddrs = 5, 3, r.chance(0.3)
	set.drawStartTimes(r)
}

// kindTen configures a scenario with ten servers and an unreliable network.
func kindTen(set *formationSettings, _ uint64, r random) {
	set.processes, set.expect = 10, pick(r, 6, 6, 7, 10)
	set.dropRate, set.slowRate = pick(r, 0.01, 0.1, 0.3), pick(r, 0.01, 0.1)
	set.faultTime = min(set.faultTime, 5*time.Second)
	set.queryInterval = 300 * time.Millisecond
	set.drawStartTimes(r)
}

// kindThree configures a scenario with three servers. Their start order and the delays between
// their starts depend on the seed.
func kindThree(set *formationSettings, seed uint64, r random) {
	set.processes, set.expect = 3, 3
	if r.chance(0.3) {
		set.expect = 0
		set.usePlaceholders = r.chance(0.5)
	}
	set.staggerStarts(seed)
	if r.chance(0.5) {
		set.crashInterval, set.partitionInterval, set.dropRate = 0, 0, 0
	}
}

// staggerStarts selects the start order of three servers and the delays between their starts. A
// series of consecutive seeds covers all combinations of orders and delays.
func (set *formationSettings) staggerStarts(seed uint64) {
	delays := []time.Duration{0, 10 * time.Millisecond, 300 * time.Millisecond, time.Second, 2 * time.Second, 3 * time.Second, 4 * time.Second, 10 * time.Second}
	n := uint64(len(delays))
	second := delays[seed%n]
	third := second + delays[seed/n%n]
	order := [][3]int{{0, 1, 2}, {0, 2, 1}, {1, 0, 2}, {1, 2, 0}, {2, 0, 1}, {2, 1, 0}}[seed/n/n%6]
	set.startTimes = make([]time.Duration, 3)
	for i, at := range []time.Duration{0, second, third} {
		set.startTimes[order[i]] = at
	}
}

// kindAlone configures a scenario in which each of three servers may form a cluster on its own.
// They start one after another, so the first should form it and the others should join.
func kindAlone(set *formationSettings, seed uint64, r random) {
	set.processes, set.expect, set.single = 3, 1, true
	set.staggerStarts(seed)
	set.crashInterval, set.partitionInterval, set.slowRate, set.dropRate = 0, 0, 0, pick(r, 0, 0.01)
	set.latency = min(set.latency, 10*time.Millisecond)
	set.discoveryTime = r.logUniform(time.Millisecond, 200*time.Millisecond)
}

// kindList configures a scenario in which all servers have a static list of peers. A majority of
// these peers can form the cluster.
func kindList(set *formationSettings, _ uint64, r random) {
	set.processes, set.usePlaceholders = pick(r, 1, 2, 3, 4, 5), r.chance(0.5)
	set.drawStartTimes(r)
	for range r.IntN(set.processes) {
		set.startTimes[r.IntN(set.processes)] = r.between(0, 30*time.Second)
	}
}

// kindWiped configures a scenario in which servers lose their disks. It limits the number of lost
// disks, because with too many, the servers could form a second cluster.
func kindWiped(set *formationSettings, _ uint64, r random) {
	set.expect = pick(r, 3, 4, 5)
	set.processes = set.expect + r.IntN(2)
	set.maxDiskLosses = 2*set.expect - 1 - set.processes
	set.diskLossInterval, set.loseProposerRate = r.logUniform(30*time.Millisecond, time.Second), pick(r, 0, 0.5)
	set.drawStartTimes(r)
}

// kindRelist configures a scenario in which servers form a cluster from a static list of peers, as
// in kindList. In addition, some servers lose their disks.
func kindRelist(set *formationSettings, seed uint64, r random) {
	kindList(set, seed, r)
	set.processes = max(set.processes, 2)
	set.startTimes = nil
	set.drawStartTimes(r)
	set.maxDiskLosses, set.diskLossInterval = 1+r.IntN(5), r.logUniform(30*time.Millisecond, time.Second)
}

// kindIslands configures a scenario with at least twice as many servers as a new cluster needs. The
// servers can therefore form more than one cluster.
func kindIslands(set *formationSettings, _ uint64, r random) {
	set.expect = pick(r, 1, 2, 3)
	set.processes = 2*set.expect + r.IntN(3)
	set.crashInterval = 0
	set.partitionInterval = time.Second
	set.timeouts.Lost = time.Second
	set.drawStartTimes(r)
}

// kindLate configures a scenario with short timeouts. Servers therefore often abandon a proposal
// for a new cluster, and receive messages that are already outdated.
func kindLate(set *formationSettings, _ uint64, r random) {
	set.processes, set.expect = 5, pick(r, 3, 4)
	set.timeouts = bootstrap.Timeouts{Lost: 300 * time.Millisecond, Search: -1}
	set.formationIO = formationIO{
		queryInterval: 100 * time.Millisecond, discoveryTime: 100 * time.Millisecond, latency: r.logUniform(3*time.Millisecond, 100*time.Millisecond),
		syncTime: time.Millisecond, slowRate: 0.2, duplicateRate: 0.3,
	}
	set.formationFaults = formationFaults{faultTime: 10 * time.Second, crashInterval: 50 * time.Millisecond, downtime: 20 * time.Millisecond, partitionInterval: 200 * time.Millisecond}
	set.drawStartTimes(r)
}

// kindMistaken configures a scenario in which the servers have contradictory settings.
func kindMistaken(set *formationSettings, _ uint64, r random) {
	set.misconfigured, set.processes, set.maxDuration = true, 5, 30*time.Second
	set.discoveryTime = min(set.discoveryTime, 300*time.Millisecond) // all processes discover each other
	if r.chance(0.5) {
		set.expect = 5
	}
	set.drawStartTimes(r)
}
