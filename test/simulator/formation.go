package simulator

import (
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/concord-kv/concord/internal/cluster/bootstrap"
)

// FormationOptions configures the simulated bootstrap of a cluster.
type FormationOptions struct {
	// Kind selects the scenario, and must be one of [FormationKinds]. All other settings of the run
	// are derived from Seed.
	Kind  string
	Seed  uint64
	Trace io.Writer
	// Bug is injected into every process, to test whether the checks detect it. It may be nil.
	Bug *FormationBug
}

// FormationBug is a programming error that a test injects into every process. Nil fields have no
// effect.
type FormationBug struct {
	Name string
	// Settings is a callback that adjusts the simulation's settings, so that the injected bug is
	// triggered more often.
	Settings func(set *formationSettings)
	// LoseRecord reports whether a crash loses the most recently saved bootstrap record (rec). If
	// so, the process restarts with the record before it (old).
	LoseRecord func(old, rec *bootstrap.Record) bool
	// Input is called before each input event is passed to the bootstrap state machine of a
	// simulated process. It may change the event or the process.
	Input func(p *formationProcess, in *bootstrap.Input)
}

// FormationResult is the result of a simulated bootstrap. Err is not nil if an invariant was
// violated.
type FormationResult struct {
	Kind string
	Seed uint64
	// Hash is a hash of all events. Runs with equal options have equal hashes.
	Hash uint64
	// Err describes the violated invariant. At is the virtual time of the violation.
	Err      error
	At       time.Duration
	Settings string
	// These fields count the outcomes of the run:
	//   - Clusters: the clusters that were formed.
	//   - Bootstrapped: their initial members.
	//   - Joined: the members that came later.
	//   - Duplicates: the detected pairs of separate clusters.
	//   - Blocked: the servers that agreed to form a cluster with a server that then lost its disk.
	Clusters, Bootstrapped, Joined, Duplicates, Blocked int
	// Duration is the virtual time from the end of the faults until all simulated servers are
	// cluster members.
	Duration time.Duration
	Events   uint64
}

// String returns the result as one line.
func (r FormationResult) String() string {
	verdict := "ok"
	if r.Err != nil {
		verdict = fmt.Sprintf("FAIL at %v: %v", r.At, r.Err)
	}
	return fmt.Sprintf("%s seed %d hash %016x %d events, %d clusters, %d initial members, %d joined, %d duplicates, %d blocked, took %v: %s",
		r.Kind, r.Seed, r.Hash, r.Events, r.Clusters, r.Bootstrapped, r.Joined, r.Duplicates, r.Blocked, r.Duration, verdict)
}

// formation is one simulation of the cluster bootstrap, with its processes, faults and checks.
type formation struct {
	options  FormationOptions
	settings formationSettings
	loop     eventLoop
	trace    trace
	// Independent random number streams for faults and for everything else.
	faultRand, latencyRand random

	processes   []*formationProcess
	cuts        [][]bool // from, to: messages are dropped
	faultsEnded bool

	clusters   []*formedCluster // in order of creation
	identities int              // number of process IDs; each lost disk adds one
	duplicates map[[2]uint64]bool
}

// RunFormation simulates the bootstrap of a cluster. Equal options give equal results.
func RunFormation(o FormationOptions) (res FormationResult) {
	s := &formation{options: o, trace: trace{out: o.Trace}, duplicates: map[[2]uint64]bool{}}
	draw := newRandom(o.Seed, "formation "+o.Kind)
	s.faultRand, s.latencyRand = newRandom(o.Seed, "formation chaos"), newRandom(o.Seed, "formation latency")
	s.settings = drawFormationSettings(o.Kind, o.Seed, draw)
	if o.Bug != nil && o.Bug.Settings != nil {
		o.Bug.Settings(&s.settings)
	}
	defer func() {
		if r := recover(); r != nil {
			v, ok := r.(violation)
			if !ok {
				panic(fmt.Sprintf("%s seed %d at %v: %v", o.Kind, o.Seed, time.Duration(s.loop.now), r))
			}
			res = s.result()
			res.Err, res.At = v, time.Duration(s.loop.now)
			s.logf("VIOLATION %v", v)
		}
	}()
	s.run()
	return s.result()
}

func (s *formation) run() {
	s.logf("%s", s.settings.String())
	for i := range s.settings.processes {
		s.processes = append(s.processes, s.newProcess(i))
		s.cuts = append(s.cuts, make([]bool, s.settings.processes))
	}
	for i, p := range s.processes {
		s.loop.after(s.settings.startTimes[i], func() {
			p.started = true
			p.start()
		})
		s.scheduleDiscovery(p)
	}
	s.scheduleFaults()
	s.loop.run(int64(s.settings.faultTime))
	s.endFaults()
	began := s.loop.now
	for s.loop.now-began < int64(s.settings.maxDuration) && !s.finished() {
		s.loop.run(s.loop.now + int64(time.Second))
	}
	s.settings.duration = time.Duration(s.loop.now - began)
	s.checkFinalState()
}

// endFaults ends all faults and starts all crashed processes.
func (s *formation) endFaults() {
	s.logf("all faults end")
	s.faultsEnded = true
	for i := range s.cuts {
		clear(s.cuts[i])
	}
	for _, p := range s.processes {
		if !p.started {
			continue // it starts at its start time
		}
		if !p.running() {
			p.start()
		}
	}
}

// scheduleDiscovery periodically announces the address of a random process to p.
func (s *formation) scheduleDiscovery(p *formationProcess) {
	s.loop.after(s.latencyRand.exponential(s.settings.discoveryTime), func() {
		q := s.processes[s.latencyRand.IntN(len(s.processes))]
		if p.running() && q.running() && q != p && !s.cuts[q.number][p.number] {
			p.addTargets(q.addr)
		}
		s.scheduleDiscovery(p)
	})
}

// scheduleFaults starts the random faults.
func (s *formation) scheduleFaults() {
	repeat := func(mean time.Duration, fn func(p *formationProcess)) {
		if mean == 0 {
			return
		}
		var again func()
		again = func() {
			if s.faultsEnded {
				return
			}
			fn(s.processes[s.faultRand.IntN(len(s.processes))])
			s.loop.after(s.faultRand.exponential(mean), again)
		}
		s.loop.after(s.faultRand.exponential(mean), again)
	}
	repeat(s.settings.crashInterval, func(p *formationProcess) {
		if p.running() {
			p.crash()
			s.loop.after(s.faultRand.exponential(s.settings.downtime), p.restart)
		}
	})
	repeat(s.settings.diskLossInterval, func(p *formationProcess) {
		if p.started {
			s.loseDisk(p)
		}
	})
	repeat(s.settings.partitionInterval, func(*formationProcess) { s.partition() })
}

// loseDisk deletes the data of a process and restarts it later, up to maxDiskLosses times in total.
func (s *formation) loseDisk(p *formationProcess) {
	if s.settings.maxDiskLosses > 0 && !s.faultsEnded {
		s.settings.maxDiskLosses--
		p.loseDisk()
		s.loop.after(s.faultRand.exponential(s.settings.downtime), p.restart)
	}
}

// partition interrupts the traffic between two groups of processes, or between one process and all
// others. Some partitions affect only one direction.
func (s *formation) partition() {
	side := make([]bool, len(s.processes))
	isolateOne, oneWay := s.faultRand.chance(0.3), s.faultRand.chance(0.3)
	isolated := s.faultRand.IntN(len(side))
	for i := range side {
		side[i] = s.faultRand.chance(0.5)
		if isolateOne {
			side[i] = i == isolated
		}
	}
	s.logf("partition %v, one way: %v", side, oneWay)
	for i := range s.cuts {
		for j := range s.cuts[i] {
			s.cuts[i][j] = side[i] != side[j] && (!oneWay || side[i])
		}
	}
	s.loop.after(s.faultRand.exponential(s.settings.partitionInterval), func() {
		for i := range s.cuts {
			clear(s.cuts[i])
		}
	})
}

// send delivers a message to another process after a random latency. Some messages are dropped or
// duplicated.
func (s *formation) send(from, to *formationProcess, deliver func()) {
	if !s.faultsEnded && s.latencyRand.chance(s.settings.dropRate) {
		return
	}
	copies := 1
	if !s.faultsEnded && s.latencyRand.chance(s.settings.duplicateRate) {
		copies = 2
	}
	for range copies {
		delay := 20*time.Microsecond + s.latencyRand.exponential(s.settings.latency)
		if !s.faultsEnded && s.latencyRand.chance(s.settings.slowRate) {
			delay *= 100
		}
		s.loop.after(delay, func() {
			if !s.cuts[from.number][to.number] {
				deliver()
			}
		})
	}
}

func (s *formation) processAt(addr string) *formationProcess {
	i := slices.IndexFunc(s.processes, func(p *formationProcess) bool { return p.addr == addr })
	if i < 0 {
		return nil
	}
	return s.processes[i]
}

func (s *formation) logf(format string, args ...any) {
	if s.trace.enabled() {
		s.trace.logf(s.loop.now, format, args...)
	}
}

func (s *formation) bug() *FormationBug {
	if s.options.Bug == nil {
		return &FormationBug{}
	}
	return s.options.Bug
}
