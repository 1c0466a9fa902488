package simulator

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/concord-kv/concord/internal/cluster/bootstrap"
)

// formationSettings contains the settings that a seed selects for a run.
type formationSettings struct {
	processes int
	// expect is the number of initial members, or 0 if the processes use a static list of peers.
	expect     int
	timeouts   bootstrap.Timeouts
	startTimes []time.Duration
	// misconfigured is true if the processes have different settings. single is true if a process may
	// bootstrap a one-member cluster after it has searched for other processes.
	misconfigured, single bool
	// usePlaceholders is true if a new cluster reserves member IDs for processes that have not started
	// yet. Otherwise, these processes join with new IDs.
	usePlaceholders bool
	changeAddrs     bool
	formationIO
	formationFaults
	// maxDuration is the maximum virtual time from the end of the faults until all processes are
	// members. It is several times the sum of all timeouts. duration is the time that the run
	// really needed.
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
			continue // a list without the last processes
		}
		s.Peers[q.name] = []string{q.addr}
	}
	return s
}

// allowsOneCluster reports whether the settings prevent a second cluster, given the number of
// member IDs that the processes have created.
func (set *formationSettings) allowsOneCluster(identities int) bool {
	return set.expect == 0 && !set.misconfigured || set.single || 2*set.expect > identities
}

// formationKinds contains, for each kind of run, the function that selects the settings. The name
// of a kind is part of the random seed, so a new name changes all runs of this kind.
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

// kindFive has five processes, of which three are initial members.
func kindFive(set *formationSettings, _ uint64, r random) {
	set.processes, set.expect, set.changeAddrs = 5, 3, r.chance(0.3)
	set.drawStartTimes(r)
}

// kindTen has ten processes and an unreliable network.
func kindTen(set *formationSettings, _ uint64, r random) {
	set.processes, set.expect = 10, pick(r, 6, 6, 7, 10)
	set.dropRate, set.slowRate = pick(r, 0.01, 0.1, 0.3), pick(r, 0.01, 0.1)
	set.faultTime = min(set.faultTime, 5*time.Second)
	set.queryInterval = 300 * time.Millisecond
	set.drawStartTimes(r)
}

// kindThree has three processes, which start in all orders and with many delays.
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

// staggerStarts selects the start order and start times of three processes. Consecutive seeds
// enumerate all combinations.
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

// kindAlone has three processes, each of which may bootstrap a cluster alone. There are no faults,
// and therefore the processes find each other in time.
func kindAlone(set *formationSettings, seed uint64, r random) {
	set.processes, set.expect, set.single = 3, 1, true
	set.staggerStarts(seed)
	set.crashInterval, set.partitionInterval, set.slowRate, set.dropRate = 0, 0, 0, pick(r, 0, 0.01)
	set.latency = min(set.latency, 10*time.Millisecond)
	set.discoveryTime = r.logUniform(time.Millisecond, 200*time.Millisecond)
}

// kindList gives the processes a list of peers. A majority of these peers can bootstrap the cluster.
func kindList(set *formationSettings, _ uint64, r random) {
	set.processes, set.usePlaceholders = pick(r, 1, 2, 3, 4, 5), r.chance(0.5)
	set.drawStartTimes(r)
	for range r.IntN(set.processes) {
		set.startTimes[r.IntN(set.processes)] = r.between(0, 30*time.Second)
	}
}

// kindWiped configures the maximum number of disk losses that cannot lead to a second cluster.
func kindWiped(set *formationSettings, _ uint64, r random) {
	set.expect = pick(r, 3, 4, 5)
	set.processes = set.expect + r.IntN(2)
	set.maxDiskLosses = 2*set.expect - 1 - set.processes
	set.diskLossInterval, set.loseProposerRate = r.logUniform(30*time.Millisecond, time.Second), pick(r, 0, 0.5)
	set.drawStartTimes(r)
}

// kindRelist configures a static list of peers, like kindList, and adds disk losses.
func kindRelist(set *formationSettings, seed uint64, r random) {
	kindList(set, seed, r)
	set.processes = max(set.processes, 2)
	set.startTimes = nil
	set.drawStartTimes(r)
	set.maxDiskLosses, set.diskLossInterval = 1+r.IntN(5), r.logUniform(30*time.Millisecond, time.Second)
}

// kindIslands starts so many processes that they could form more than one cluster.
func kindIslands(set *formationSettings, _ uint64, r random) {
	set.expect = pick(r, 1, 2, 3)
	set.processes = 2*set.expect + r.IntN(3)
	set.crashInterval = 0
	set.partitionInterval = time.Second
	set.timeouts.Lost = time.Second
	set.drawStartTimes(r)
}

// kindLate configures short timeouts, so processes abandon proposals and receive stale messages.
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

// kindMistaken selects contradictory settings for the processes.
func kindMistaken(set *formationSettings, _ uint64, r random) {
	set.misconfigured, set.processes, set.maxDuration = true, 5, 30*time.Second
	set.discoveryTime = min(set.discoveryTime, 300*time.Millisecond) // all processes discover each other
	if r.chance(0.5) {
		set.expect = 5
	}
	set.drawStartTimes(r)
}
