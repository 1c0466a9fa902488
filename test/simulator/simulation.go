package simulator

import (
	"fmt"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/concord-kv/concord/internal/state/machine"
)

// simulation is one run: a cluster, its faults, its clients and the checks.
type simulation struct {
	options  Options
	settings runSettings
	faults   []fault

	loop    eventLoop
	network network
	trace   trace
	members []*member

	// Independent random number streams for faults, clients, and latencies.
	faultRand, clientRand, latencyRand random

	observations
	workload   workload
	stats      runStats
	membership membershipState
	journal    journalState
	memory     memoryState

	// faultsEnded is set when the faults end. clientsStopped is set when the clients send no more
	// requests.
	faultsEnded, clientsStopped bool
}

// observations contains the recorded histories and the expected state for the invariant checks.
type observations struct {
	raft          *raftHistory
	model         *model
	clientHistory *clientHistory
	// acknowledged is the newest revision and cluster time that a client has received.
	acknowledged stateVersion
	// modelIndex is the index of the last entry that the reference model has applied.
	modelIndex uint64
	// conf is the newest cluster configuration that a member has applied. confIndex is the index of
	// its log entry.
	conf      *raftpb.ConfState
	confIndex uint64
	// activeConfs contains the Raft configurations that some member may still use. Once a member
	// reports a membership change as complete, the configurations before that change are removed.
	activeConfs []appliedConf
}

// runStats counts events that show how much a run has tested.
type runStats struct {
	starts, cleanStops, timedCrashes, failedProcesses, detectedLosses, refusals, discards              int
	pausedResets, pausedSkips                                                                          int
	elections, confChanges, autopilotChanges                                                           int
	snapshots, receivedSnapshots, acknowledged, reads, watchEvents, canceledWatches, expired, rejected int
}

// Run runs one simulation. It is deterministic: equal options give equal results. Several
// goroutines may call it at the same time.
func Run(o Options) (res Result) {
	s := newSimulation(o)
	defer func() {
		if r := recover(); r != nil {
			v, ok := r.(violation)
			if !ok {
				panic(fmt.Sprintf("seed %d at %v: %v", o.Seed, time.Duration(s.loop.now), r))
			}
			res = s.result()
			res.Err, res.At = v, time.Duration(s.loop.now)
			s.logf("VIOLATION %v", v)
		}
		s.close()
	}()
	s.run()
	return s.result()
}

func newSimulation(o Options) *simulation {
	if o.FaultTime == 0 {
		o.FaultTime = 45 * time.Second
	}
	if o.HealthyTime == 0 {
		o.HealthyTime = 15 * time.Second
	}
	if o.Lasting {
		o.Shape, o.FaultTime = true, 1
	}
	swarm := newRandom(o.Seed, "swarm")
	s := &simulation{
		options: o, settings: drawSettings(&o, swarm), faults: drawFaults(swarm, o.Faults),
		trace:        trace{out: o.Trace},
		faultRand:    newRandom(o.Seed, "chaos"),
		clientRand:   newRandom(o.Seed, "load"),
		latencyRand:  newRandom(o.Seed, "latency"),
		observations: observations{raft: newRaftHistory(), model: newModel(), clientHistory: newClientHistory(150)},
	}
	s.settings.drawLevel(&o)
	s.settings.drawTimedCrashes(&o)
	s.settings.drawAutopilot(&o)
	s.settings.drawShape(&o)
	if bug := s.bug(); bug.Settings != nil {
		bug.Settings(&s.settings)
	}
	if s.settings.autopilot.enabled { // a member starts it only at this level
		s.settings.level = machine.ServingLevel
	}
	s.settings.drawStartOptions(&o)
	s.configureAutopilot()
	s.configureShape()
	s.workload.commands = map[string]*command{}
	s.network = network{
		loop: &s.loop, random: newRandom(o.Seed, "network"), settings: s.settings.network, faultsUntil: int64(o.FaultTime),
		deliver: s.deliver, disconnected: s.disconnected,
	}
	return s
}

// run bootstraps the cluster, runs it with faults, ends the faults, and checks that all members
// reach the same state.
func (s *simulation) run() {
	s.logf("%s", s.summary())
	s.bootstrap()
	s.addSpares()
	s.scheduleFaults()
	s.startWorkload()
	s.loop.run(int64(s.options.FaultTime))
	s.endFaults()
	if s.options.Lasting {
		s.runLasting()
		return
	}
	if s.options.Shape {
		s.checkShape()
	} else {
		s.loop.run(int64(s.options.FaultTime + s.options.HealthyTime - s.settleTime()))
		s.checkMembership()
	}
	s.clientsStopped = true
	s.loop.run(s.loop.now + int64(s.settleTime()))
	s.checkFinalState()
}

// settleTime returns the time between the last client request and the end of the run. All members
// must reach the same state in this time.
func (s *simulation) settleTime() time.Duration {
	return 3*s.settings.election + 400*s.settings.applyTime + 100*s.settings.network.latency
}

// endFaults ends all faults and starts all stopped members. After that, the cluster must make
// progress.
func (s *simulation) endFaults() {
	s.logf("all faults end")
	s.faultsEnded = true
	s.membership.joinsEnd = s.loop.now + 10*int64(s.settings.election)
	for from := range s.members {
		for to := range s.members {
			s.network.heal(from, to)
		}
	}
	for _, m := range s.members {
		m.disk.endFaults(s.loop.now)
		m.resume()
		if !m.running() {
			m.start()
		}
	}
	if !s.options.Lasting {
		s.checkProgress()
	}
}

func (s *simulation) summary() string {
	return fmt.Sprintf("seed %d: %v faults: %s", s.options.Seed, &s.settings, describeFaults(s.faults))
}

func (s *simulation) result() Result {
	return Result{
		Seed: s.options.Seed, Hash: s.trace.hash, Events: s.loop.executed, Virtual: time.Duration(s.loop.now),
		Committed: int(s.raft.lastCommitted()), Acknowledged: s.stats.acknowledged, Starts: s.stats.starts, Elections: s.stats.elections,
		FirstLevel: s.settings.level, LastLevel: s.model.level, PausedResets: s.stats.pausedResets, PausedSkips: s.stats.pausedSkips,
		CheckedOps: s.workload.checkedOps, Settings: s.summary(), Stats: fmt.Sprintf("%+v %+v", s.stats, s.network.stats),
	}
}

func (s *simulation) logf(format string, args ...any) {
	if s.trace.enabled() {
		s.trace.logf(s.loop.now, format, args...)
	}
}

// bug returns the injected bug, or an empty Bug if there is none.
func (s *simulation) bug() *Bug {
	if s.options.Bug == nil {
		return &Bug{}
	}
	return s.options.Bug
}

// leader returns the running leader of the highest term, or nil.
func (s *simulation) leader() *member {
	var best *member
	for _, m := range s.members {
		if m.running() && m.isLeader() && (best == nil || m.state.Term > best.state.Term) {
			best = m
		}
	}
	return best
}
