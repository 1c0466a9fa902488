package bootstrap

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// startWithoutList adds a process without a member list to the network.
func (s *fakeNetwork) startWithoutList(t *testing.T, set Settings, d *fakeStore, rival func(*DuplicateCluster)) *Bootstrapper {
	t.Helper()
	f, err := New(Config{Settings: set, Record: d.rec, Client: s, Store: d, OnDuplicate: rival})
	if err != nil {
		t.Fatal(err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, addr := range set.Addrs {
		s.processes[addr] = f
	}
	return f
}

// Three of five processes form the cluster, although each knows only the address of the
// previous one. The other two find the existing cluster.
func TestBootstrapWithoutList(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &fakeNetwork{processes: map[string]*Bootstrapper{}}
		type result struct {
			p   *Proposal
			err error
		}
		results := make(chan result, 5)
		for i := range 5 {
			time.Sleep(time.Second)
			set := Settings{ClusterName: "g", Name: fmt.Sprint("n", i), Expect: 3, Addrs: []string{fmt.Sprint("addr", i)}}
			f := s.startWithoutList(t, set, &fakeStore{rec: Record{ID: uint64(50 - i)}}, nil)
			f.AddAddrs("nobody", fmt.Sprint("addr", i))
			if i > 0 {
				f.AddAddrs(fmt.Sprint("addr", i-1))
			}
			go func() {
				p, err := f.Run(t.Context())
				if e, ok := errors.AsType[*ClusterExistsError](err); ok { // join the existing cluster
					s.startWithoutList(t, set, &fakeStore{rec: MemberRecord(e.Cluster, uint64(50-i), set.Name)}, nil)
				}
				results <- result{p, err}
			}()
		}
		var cluster *Proposal
		founded, told := 0, 0
		for range 5 {
			r := <-results
			var e *ClusterExistsError
			switch {
			case errors.As(r.err, &e):
				told++
				if len(e.Addrs) == 0 || e.Cluster == 0 {
					t.Errorf("got incomplete error %+v", e)
				}
			case r.err != nil:
				t.Error(r.err)
			case cluster != nil && !cluster.equal(r.p):
				t.Errorf("got different clusters: %+v and %+v", cluster, r.p)
			default:
				cluster = r.p
				founded++
			}
		}
		if founded != 3 || told != 2 {
			t.Errorf("%d processes formed the cluster, %d found it; want 3 and 2", founded, told)
		}
	})
}

// A process that expects only itself first searches for an existing cluster.
func TestSingleMemberSearchesFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &fakeNetwork{processes: map[string]*Bootstrapper{}}
		run := func(name string, id uint64, listen time.Duration) (*Proposal, time.Duration, error) {
			set := Settings{Name: name, Expect: 1, Addrs: []string{name}, Timeouts: Timeouts{Search: listen}}
			f := s.startWithoutList(t, set, &fakeStore{rec: Record{ID: id}}, nil)
			f.AddAddrs("a", "b", "c")
			began := time.Now()
			p, err := f.Run(t.Context())
			return p, time.Since(began), err
		}
		if p, took, err := run("a", 9, 0); err != nil || len(p.Members) != 1 || took < 3*time.Second || took > 4*time.Second {
			t.Errorf("first process: %+v, %v after %v", p, err, took)
		}
		var e *ClusterExistsError
		if _, took, err := run("b", 2, 0); !errors.As(err, &e) || e.Name != "a" || took > time.Second {
			t.Errorf("second process: %v after %v, want the existing cluster", err, took)
		}
		s.processes = map[string]*Bootstrapper{}
		if _, took, err := run("c", 3, -1); err != nil || took > time.Second {
			t.Errorf("process without search time: %v after %v", err, took)
		}
	})
}

// A majority of the list forms the cluster after a short wait, and reserves a place for
// the missing member.
func TestMajorityOfTheListIsEnough(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		peers := map[string][]string{"a": {"1"}, "b": {"2"}, "c": {"3"}}
		s := &fakeNetwork{processes: map[string]*Bootstrapper{}}
		began := time.Now()
		results := make(chan *Proposal, 2)
		for i, name := range []string{"a", "b"} {
			f := s.startWithList(t, name, peers, &fakeStore{rec: Record{ID: uint64(30 + i)}})
			go func() {
				p, err := f.Run(t.Context())
				if err != nil {
					t.Error(err)
				}
				results <- p
			}()
		}
		p, q := <-results, <-results
		if took := time.Since(began); !p.equal(q) || took < 2*time.Second || took > 4*time.Second {
			t.Errorf("got clusters %+v and %+v after %v", p, q, took)
		}
		if len(p.Members) != 3 || p.Members[0].Placeholder || p.Members[1].Placeholder || !p.Members[2].Placeholder || p.Members[2].Name != "c" {
			t.Fatalf("formed %+v, want a placeholder for c", p)
		}
		place := p.Members[2].ID
		d := &fakeStore{rec: Record{ID: 1}}
		_, err := s.startWithList(t, "c", peers, d).Run(t.Context())
		var founded *ClusterExistsError
		if !errors.As(err, &founded) || founded.Cluster != p.Cluster || d.rec.Phase != Free {
			t.Errorf("third process: got error %v, want the existing cluster", err)
		}
		s.startWithList(t, "c", peers, &fakeStore{rec: MemberRecord(p.Cluster, place, "c")}) // c has joined with the reserved ID
		if _, err := s.startWithList(t, "b", peers, &fakeStore{rec: Record{ID: 2}}).Run(t.Context()); !errors.As(err, &founded) || founded.Name == "b" {
			t.Errorf("member without its data: got error %v, want the existing cluster", err)
		}
	})
}

// A member reports another cluster with the same name about once per minute. The clusters do
// not change.
func TestDuplicateClustersAreReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &fakeNetwork{processes: map[string]*Bootstrapper{}}
		var mu sync.Mutex
		var seen []*DuplicateCluster
		note := func(r *DuplicateCluster) { mu.Lock(); defer mu.Unlock(); seen = append(seen, r) }
		set := func(name string) Settings {
			return Settings{ClusterName: "g", Name: name, Expect: 1, Addrs: []string{"at-" + name}}
		}
		a := s.startWithoutList(t, set("a"), &fakeStore{rec: MemberRecord(0xaaa, 1, "a")}, note)
		b := s.startWithoutList(t, set("b"), &fakeStore{rec: MemberRecord(0xbbb, 2, "b")}, nil)
		s.startWithoutList(t, set("c"), &fakeStore{rec: MemberRecord(0xaaa, 3, "c")}, nil)
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
		defer cancel()
		a.AddAddrs("at-b", "at-c")
		if err := a.WatchDuplicates(ctx); err != nil {
			t.Error(err)
		}
		if len(seen) < 6 || len(seen) > 20 {
			t.Fatalf("got %d reports in ten minutes", len(seen))
		}
		if r := seen[0]; r.Cluster != 0xaaa || r.Other != 0xbbb || r.Name != "b" {
			t.Errorf("%+v", r)
		}
		if a.machine.rec.Proposal.Cluster != 0xaaa || b.machine.rec.Proposal.Cluster != 0xbbb {
			t.Error("a member has changed its cluster")
		}
	})
}

// The number of queried addresses is limited. The process does not query itself.
func TestAddressLimits(t *testing.T) {
	s := &fakeNetwork{processes: map[string]*Bootstrapper{}}
	f := s.startWithoutList(t, Settings{Name: "a", Expect: 3, Addrs: []string{"me"}}, &fakeStore{rec: Record{ID: 1}}, nil)
	f.AddAddrs("me", "", strings.Repeat("x", maxStringSize+1), "b", "b")
	if len(f.targets) != 1 {
		t.Errorf("got targets %v, want only b", f.targets)
	}
	for i := range 3 * maxTargets {
		question := Status{Version: version, Name: fmt.Sprint("n", i), Expect: 3, PeerAddrs: []string{fmt.Sprint("addr", i)}, Record: Record{ID: uint64(i + 2)}}
		if _, err := f.HandleQuery(question.encode()); err != nil {
			t.Fatal(err)
		}
	}
	if len(f.targets) > maxTargets || len(f.machine.peers) > maxPeers {
		t.Errorf("got %d targets and %d peers", len(f.targets), len(f.machine.peers))
	}
	list := s.startWithList(t, "a", map[string][]string{"a": {"1"}, "b": {"2"}}, &fakeStore{rec: Record{ID: 1}})
	list.AddAddrs("elsewhere")
	if len(list.targets) != 1 {
		t.Error("an address was added although there is a member list")
	}
}

// newMachineWithoutList returns a machine that expects n members and does not wait for
// others.
func newMachineWithoutList(t *testing.T, n int, name string, rec Record) *Machine {
	t.Helper()
	set := Settings{ClusterName: "g", Name: name, Expect: n, Addrs: []string{"at-" + name}, Timeouts: Timeouts{Search: -1}}
	id := 1000 * rec.ID
	m, err := NewMachine(set, rec, func() uint64 { id++; return id })
	if err != nil {
		t.Fatal(err)
	}
	return m
}

// exchange makes m query all others and returns the last significant output.
func exchange(m *Machine, now time.Duration, others ...*Machine) (out Output) {
	for _, o := range others {
		o.Step(Input{Now: now, Received: m.Status()})
		if got := m.Step(Input{Now: now, Received: o.Status(), IsResponse: true}); got.Save != nil || got.Err != nil {
			out = got
		}
	}
	return out
}

func TestProblemsWithoutList(t *testing.T) {
	for text, change := range map[string]func(m *Machine){
		"for a cluster of 5 members, but this member is configured for 3": func(m *Machine) { m.settings.Expect = 5 },
		"with the member list":     func(m *Machine) { m.settings.Expect, m.names = 0, []string{"a", "b", "c"} },
		`belongs to cluster "red"`: func(m *Machine) { m.settings.ClusterName = "red" },
		`has the same name as this member; the other process is at ["at-b"]`: func(m *Machine) { m.settings.Name = "a" },
		"has the same ID as this member":                                     func(m *Machine) { m.rec.ID = 1 },
		`they are at ["at-b"] and ["at-c"]`:                                  func(m *Machine) { m.settings.Name = "c" },
	} {
		a, b, c := newMachineWithoutList(t, 3, "a", Record{ID: 1}), newMachineWithoutList(t, 3, "b", Record{ID: 2}), newMachineWithoutList(t, 3, "c", Record{ID: 3})
		change(b)
		exchange(a, 0, c)
		if out := a.Step(Input{Received: b.Status(), IsResponse: true}); out.Save != nil {
			t.Errorf("%q: the process made a proposal: %+v", text, out.Save)
		}
		problem := fmt.Sprint(a.Problems())
		if !strings.Contains(problem, text) {
			t.Errorf("want problem %q, got %s", text, problem)
		}
		later := a.settings.Lost + time.Second // the conflicting process is gone
		d, e := newMachineWithoutList(t, 3, "d", Record{ID: 4}), newMachineWithoutList(t, 3, "e", Record{ID: 5})
		if out := exchange(a, later, d, e); out.Save == nil || out.Save.Phase != Proposed {
			t.Errorf("%q: no proposal without the conflicting process: %+v, %v", text, out.Save, a.Problems())
		}
	}
}

// A proposer withdraws its proposal if a member does not respond any more, and makes
// another one without it.
func TestLostMemberIsReplaced(t *testing.T) {
	a, b, c, d := newMachineWithoutList(t, 3, "a", Record{ID: 1}), newMachineWithoutList(t, 3, "b", Record{ID: 2}), newMachineWithoutList(t, 3, "c", Record{ID: 3}), newMachineWithoutList(t, 3, "d", Record{ID: 4})
	first := exchange(a, 0, b, c)
	if first.Save == nil || first.Save.Phase != Proposed {
		t.Fatalf("got %+v, want a proposal", first)
	}
	if out := exchange(a, time.Second, d); out.Save != nil {
		t.Fatalf("the proposal was withdrawn too early: %+v", out.Save)
	}
	late := a.settings.Lost + time.Second
	exchange(a, late, b, d) // c does not respond
	exchange(a, late, b, d) // b receives that the first proposal was withdrawn
	if a.rec.Phase != Proposed || a.rec.Proposal.includes(3) || !a.rec.Proposal.includes(4) || a.rec.Proposal.equal(first.Save.Proposal) {
		t.Fatalf("got proposal %+v, want one with d instead of c", a.rec.Proposal)
	}
	exchange(a, late+time.Second, b, d)
	if a.rec.Phase != Formed {
		t.Errorf("got record %+v, want phase Formed; problems %v", a.rec, a.Problems())
	}
	if out := exchange(c, late+time.Second, a); out.Err == nil {
		t.Errorf("the lost member does not accept the existing cluster: %+v", out)
	}
	if s := c.Status(); s.Joins != a.rec.Proposal.Cluster || s.Available != 0 {
		t.Errorf("the lost member has status %+v, want that it joins", s)
	}
}

// The proposer has joined another cluster, and its new record has a lower Seq.
func TestPromiseEndsIfProposerHasAnotherCluster(t *testing.T) {
	p := &Proposal{Cluster: 9, Proposer: 1, Seq: 7, Members: []Member{{ID: 1, Name: "a"}, {ID: 2, Name: "b"}}}
	b := newMachineWithoutList(t, 2, "b", Record{ID: 2, Seq: 3, Phase: Promised, Proposal: p})
	b.Step(Input{Received: newMachineWithoutList(t, 2, "a", Record{ID: 1, Seq: 7, Phase: Proposed, Proposal: p}).Status(), IsResponse: true})
	elsewhere := newMachineWithoutList(t, 2, "a", MemberRecord(0xabc, 1, "a")).Status()
	out := b.Step(Input{Received: elsewhere})
	var e *ClusterExistsError
	if out.Save == nil || out.Save.Phase != Free || !errors.As(out.Err, &e) || e.Cluster != 0xabc {
		t.Errorf("got %+v, want that the promise ends", out)
	}
}

// A promise ends if a majority of the same list has formed another cluster.
func TestPromiseEndsIfListHasAnotherCluster(t *testing.T) {
	peers := map[string][]string{"a": {"1"}, "b": {"2"}, "c": {"3"}}
	members := func(ids ...uint64) []Member {
		return []Member{{ID: ids[0], Name: "a"}, {ID: ids[1], Name: "b"}, {ID: ids[2], Name: "c", Placeholder: ids[2] > 90}}
	}
	promised := &Proposal{Cluster: 8, Proposer: 1, Seq: 1, Members: members(1, 20, 30)}
	c, err := NewMachine(Settings{Name: "c", Peers: peers}, Record{ID: 30, Seq: 1, Phase: Promised, Proposal: promised}, nil)
	if err != nil {
		t.Fatal(err)
	}
	founded := &Proposal{Cluster: 9, Proposer: 10, Seq: 1, Members: members(10, 20, 99)}
	b, err := NewMachine(Settings{Name: "b", Peers: peers}, Record{ID: 20, Seq: 2, Phase: Formed, Proposal: founded}, nil)
	if err != nil {
		t.Fatal(err)
	}
	var e *ClusterExistsError
	if out := c.Step(Input{Received: b.Status()}); out.Save == nil || out.Save.Phase != Free || !errors.As(out.Err, &e) || e.Cluster != 9 {
		t.Errorf("got %+v, want that the promise ends", out)
	}
	half := Record{ID: 10, Seq: 1, Phase: Proposed, Proposal: &Proposal{Cluster: 9, Proposer: 10, Seq: 1,
		Members: []Member{{ID: 10, Name: "a"}, {ID: 99, Name: "b", Placeholder: true}}}}
	if err := half.Check(); err == nil {
		t.Error("a proposal with half of the list was accepted")
	}
}

// If a proposer loses its data, the promises end after all other members have abandoned
// the proposal, and not before.
func TestProposalOfLostProposerIsAbandoned(t *testing.T) {
	p := &Proposal{Cluster: 9, Proposer: 1, Seq: 1, Members: []Member{
		{ID: 1, Name: "a", PeerAddrs: []string{"at-a"}}, {ID: 2, Name: "b", PeerAddrs: []string{"at-b"}}, {ID: 3, Name: "c", PeerAddrs: []string{"at-c"}}}}
	promise := func(id uint64, name string) *Machine {
		m := newMachineWithoutList(t, 3, name, Record{ID: id, Seq: 1, Phase: Promised, Proposal: p})
		m.Step(Input{})
		return m
	}
	again := newMachineWithoutList(t, 3, "a", Record{ID: 5})
	founded := newMachineWithoutList(t, 3, "a", Record{ID: 1, Seq: 2, Phase: Formed, Proposal: p}).Status()
	b, c := promise(2, "b"), promise(3, "c")
	soon, late := b.settings.Lost-time.Second, b.settings.Lost+time.Second
	exchange(b, soon, again)
	if len(b.rec.Abandoned) > 0 {
		t.Fatal("the proposal was abandoned too early")
	}
	exchange(b, late, again)
	if !b.rec.hasAbandoned(p) || b.rec.Phase != Promised || b.Problems()["a"] == nil {
		t.Fatalf("got record %+v, want an abandoned proposal and a promise; problems %v", b.rec, b.Problems())
	}
	if out := b.Step(Input{Now: late, Received: founded}); out.Save != nil || out.Err != nil {
		t.Fatalf("a statement of the lost proposer was accepted: %+v", out)
	}
	heard := *b.Status()
	exchange(b, late, c) // c also abandons it and receives that b has
	if b.rec.Phase != Free || !c.rec.hasAbandoned(p) {
		t.Fatalf("got records %+v and %+v", b.rec, c.rec)
	}
	exchange(c, late, b)
	if c.rec.Phase == Promised && c.rec.Proposal.equal(p) {
		t.Fatalf("%+v", c.rec)
	}
	if out := b.Step(Input{Now: late, Received: founded}); out.Err != nil {
		t.Errorf("the process should join a cluster without a majority: %v", out.Err)
	}

	c = promise(3, "c") // c first receives that the cluster was formed
	c.Step(Input{Received: founded})
	c.Step(Input{Received: &heard})
	if c.rec.Phase != Formed || c.rec.hasAbandoned(p) {
		t.Fatalf("%+v", c.rec)
	}
	b, err := NewMachine(b.settings, heard.Record, nil)
	if err != nil {
		t.Fatal(err)
	}
	if out := b.Step(Input{Received: c.Status()}); out.Formed == nil || out.Formed.Cluster != 9 {
		t.Errorf("a statement of another member was not accepted: %+v", out)
	}
	if a := newMachineWithoutList(t, 3, "a", Record{ID: 1, Seq: 1, Phase: Proposed, Proposal: p}); a.Step(Input{Received: &heard}).Save == nil || a.rec.Phase != Free {
		t.Errorf("the proposer did not withdraw its proposal: %+v", a.rec)
	}
}

// Alternating problems are logged only at intervals, but a more severe one is logged
// immediately.
func TestAlternatingProblemsAreNotLoggedRepeatedly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		f := &Bootstrapper{cfg: Config{Logger: slog.New(slog.NewTextHandler(&log, nil))}, logged: map[string]loggedProblem{}}
		for i := range 200 {
			time.Sleep(100 * time.Millisecond)
			f.logProblem("n2", fmt.Errorf("reason %d", i%2), slog.LevelInfo)
		}
		f.logProblem("n2", errors.New("another list"), slog.LevelWarn)
		if lines := strings.Count(log.String(), "\n"); lines > 6 || !strings.Contains(log.String(), "another list") {
			t.Errorf("got %d log lines in 20 s:\n%s", lines, log.String())
		}
	})
}
