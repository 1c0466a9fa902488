package simulator

import (
	"bytes"
	"slices"
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/cluster/bootstrap"
)

// injectedFormationBugs contains programming errors that the checks must detect, and the kind of
// formation that does. seed is the first seed that detects the bug: the test starts with it, and
// continues up to lastSeed if the seed no longer does.
var injectedFormationBugs = []struct {
	FormationBug
	kind     string
	seed     uint64
	lastSeed uint64
}{
	{FormationBug{Name: "promise not durable", LoseRecord: func(_, rec *bootstrap.Record) bool { return rec.Phase == bootstrap.Promised }}, "five", 2, 1000},
	{FormationBug{Name: "promise not durable, with a list of peers", LoseRecord: func(_, rec *bootstrap.Record) bool { return rec.Phase == bootstrap.Promised }}, "list", 7, 1000},
	{FormationBug{Name: "promises to two proposers", Input: promiseAgain}, "five", 54, 1000},
	{FormationBug{Name: "withdrawn proposal not durable", LoseRecord: func(old, rec *bootstrap.Record) bool {
		return old.Phase == bootstrap.Proposed && rec.Phase == bootstrap.Free
	}}, "late", 32, 5000},
	{FormationBug{Name: "response without a promise accepted", Input: assumePromise}, "five", 1, 1000},
	{FormationBug{Name: "majority with different lists of peers", Input: acceptAnyPeers}, "mistaken", 30, 1000},
	{FormationBug{Name: "majority with different cluster sizes", Input: acceptAnyExpect}, "mistaken", 2, 1000},
	{FormationBug{Name: "no search before a single member bootstraps", Settings: func(set *formationSettings) { set.timeouts.Search = -1 }}, "alone", 1, 100},
	{FormationBug{Name: "promise dropped before all members have dropped it", Settings: loseProposers, Input: dropPromise},
		"wiped", 189, 5000},
	{FormationBug{Name: "new cluster not durable", LoseRecord: func(_, rec *bootstrap.Record) bool { return rec.Phase == bootstrap.Formed }}, "three", 32, 5000},
}

// TestInjectedFormationBugs checks that the simulation detects each injected bug.
func TestInjectedFormationBugs(t *testing.T) {
	for _, x := range injectedFormationBugs {
		t.Run(x.Name, func(t *testing.T) {
			for seed := x.seed; seed <= x.lastSeed; seed++ {
				if res := RunFormation(FormationOptions{Kind: x.kind, Seed: seed, Bug: &x.FormationBug}); res.Err != nil {
					t.Logf("detected by seed %d: %.250s", seed, res.Err)
					return
				}
			}
			t.Errorf("not detected by seeds %d to %d", x.seed, x.lastSeed)
		})
	}
}

// promiseAgain makes a process accept a proposal although it has promised another one.
func promiseAgain(p *formationProcess, in *bootstrap.Input) {
	if p.record.Phase != bootstrap.Promised || in.Received == nil || in.Received.Record.Phase != bootstrap.Proposed ||
		in.Received.Record.Proposal.Cluster == p.record.Proposal.Cluster {
		return
	}
	p.replaceMachine(p.settings, bootstrap.Record{ID: p.record.ID, Seq: p.record.Seq + 1})
}

func (p *formationProcess) replaceMachine(set bootstrap.Settings, rec bootstrap.Record) {
	m, err := bootstrap.NewMachine(set, rec, p.sim.latencyRand.Uint64)
	if err != nil {
		panic(err)
	}
	p.memory.machine = m
}

// assumePromise makes a proposer count every response of an initial member as a promise.
func assumePromise(p *formationProcess, in *bootstrap.Input) {
	if p.record.Phase == bootstrap.Proposed && in.Received != nil && in.Received.Record.Phase == bootstrap.Free &&
		slices.ContainsFunc(p.record.Proposal.Members, func(m bootstrap.Member) bool { return m.ID == in.Received.Record.ID }) {
		s := *in.Received
		s.Record.Phase, s.Record.Proposal = bootstrap.Promised, p.record.Proposal
		in.Received = &s
	}
}

// loseProposers selects settings in which proposers lose their disks just after they have formed a
// cluster, with long partitions.
func loseProposers(set *formationSettings) {
	set.timeouts.Lost, set.queryInterval, set.discoveryTime, set.latency = 2100*time.Millisecond, 100*time.Millisecond, 100*time.Millisecond, 20*time.Millisecond
	set.dropRate, set.slowRate, set.crashInterval, set.partitionInterval, set.downtime = 0, 0.3, 0, 2*time.Second, 10*time.Millisecond
	set.diskLossInterval, set.faultTime, set.loseProposerRate = 0, 20*time.Second, 1
	for i := range set.startTimes {
		set.startTimes[i] = 0
	}
}

// dropPromise makes a process accept new proposals as soon as it has abandoned one, without waiting
// for the other members.
func dropPromise(p *formationProcess, _ *bootstrap.Input) {
	if r := &p.record; r.Phase == bootstrap.Promised && slices.Contains(r.Abandoned, r.Proposal.Cluster) {
		p.store(bootstrap.Record{ID: r.ID, Seq: r.Seq + 1, Abandoned: r.Abandoned})
		p.replaceMachine(p.settings, p.record)
	}
}

// acceptAnyPeers makes a process accept proposals and promises for different lists of peers.
func acceptAnyPeers(p *formationProcess, in *bootstrap.Input) {
	if in.Received == nil || len(in.Received.Names) == 0 || p.record.Phase != bootstrap.Free || len(in.Received.Names) == len(p.settings.Peers) {
		return
	}
	s := *in.Received
	if s.Record.Phase == bootstrap.Proposed {
		set := p.settings
		set.Peers = map[string][]string{}
		for _, q := range p.sim.processes {
			if slices.Contains(s.Names, q.name) || q == p {
				set.Peers[q.name] = []string{q.addr}
			}
		}
		p.replaceMachine(set, p.record)
		return
	}
	s.Names = p.memory.machine.Status().Names
	in.Received = &s
}

// acceptAnyExpect makes a process accept proposals and promises for different cluster sizes.
func acceptAnyExpect(p *formationProcess, in *bootstrap.Input) {
	if in.Received == nil || in.Received.Expect == p.settings.Expect {
		return
	}
	s := *in.Received
	if s.Expect == 0 {
		return
	}
	if s.Record.Phase == bootstrap.Proposed && p.record.Phase == bootstrap.Free {
		set := p.settings
		set.Expect = s.Expect
		p.replaceMachine(set, p.record)
		return
	}
	s.Expect = p.settings.Expect
	in.Received = &s
}

// TestFormationIsDeterministic checks that a seed always gives the same events.
func TestFormationIsDeterministic(t *testing.T) {
	for _, kind := range FormationKinds() {
		hashes := map[uint64]bool{}
		for seed := uint64(1); seed <= 5; seed++ {
			var a, b bytes.Buffer
			x := RunFormation(FormationOptions{Kind: kind, Seed: seed, Trace: &a})
			y := RunFormation(FormationOptions{Kind: kind, Seed: seed, Trace: &b})
			if x.Hash != y.Hash || x.Events != y.Events || !bytes.Equal(a.Bytes(), b.Bytes()) {
				t.Errorf("%s seed %d: the second run has different events\n%v\n%v", kind, seed, x, y)
			}
			hashes[x.Hash] = true
		}
		if len(hashes) < 5 {
			t.Errorf("%s: 5 seeds have %d different hashes", kind, len(hashes))
		}
	}
}
