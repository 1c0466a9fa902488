package bootstrap

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// fakeNetwork delivers calls between the processes of a test, by address.
type fakeNetwork struct {
	mu           sync.Mutex
	processes    map[string]*Bootstrapper
	dropResponse func() bool // reports whether to drop the next response
}

func (s *fakeNetwork) Call(ctx context.Context, addr string, question []byte) ([]byte, error) {
	s.mu.Lock()
	f := s.processes[addr]
	s.mu.Unlock()
	if f == nil {
		return nil, errors.New("connection refused")
	}
	answer, err := f.HandleQuery(question)
	if s.dropResponse != nil && s.dropResponse() {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	return answer, err
}

// fakeStore stores a record in memory.
type fakeStore struct {
	rec  Record
	fail error
}

func (d *fakeStore) SaveRecord(r Record) error {
	if d.fail == nil {
		d.rec = r
	}
	return d.fail
}

func (s *fakeNetwork) startWithList(t *testing.T, name string, peers map[string][]string, d *fakeStore) *Bootstrapper {
	t.Helper()
	f, err := New(Config{Settings: Settings{Name: name, Peers: peers}, Record: d.rec, Client: s, Store: d})
	if err != nil {
		t.Fatal(err)
	}
	s.mu.Lock()
	s.processes[peers[name][0]] = f
	s.mu.Unlock()
	return f
}

func TestStartAtDifferentTimes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		peers := map[string][]string{"a": {"1"}, "b": {"wrong", "2"}, "c": {"3"}}
		s := &fakeNetwork{processes: map[string]*Bootstrapper{}}
		drawers := map[string]*fakeStore{"a": {rec: Record{ID: 30}}, "b": {rec: Record{ID: 20}}, "c": {rec: Record{ID: 10}}}
		results := make(chan *Proposal, 3)
		for _, name := range []string{"a", "b", "c"} {
			time.Sleep(time.Second)
			f := s.startWithList(t, name, peers, drawers[name])
			go func() {
				p, err := f.Run(t.Context())
				if err != nil {
					t.Error(err)
				}
				results <- p
			}()
		}
		began := time.Now()
		first := <-results
		for range 2 {
			if p := <-results; !p.equal(first) {
				t.Errorf("got different clusters: %+v and %+v", p, first)
			}
		}
		if d := time.Since(began); d > 500*time.Millisecond {
			t.Errorf("bootstrap took %v", d)
		}
		if len(first.Members) != 3 || first.Proposer != 10 || first.Members[2].Name != "a" {
			t.Errorf("formed %+v", first)
		}
		for name, d := range drawers {
			if d.rec.Phase != Formed {
				t.Errorf("%s stored %+v, want phase Formed", name, d.rec)
			}
			p, err := s.startWithList(t, name, peers, d).Run(t.Context())
			if err != nil || !p.equal(first) {
				t.Errorf("%s after a restart: %v, %v", name, p, err)
			}
		}
		d := &fakeStore{rec: Record{ID: 5}} // b restarts without its data
		var founded *ClusterExistsError
		if _, err := s.startWithList(t, "b", peers, d).Run(t.Context()); !errors.As(err, &founded) || founded.Cluster != first.Cluster {
			t.Errorf("a member without its data: got error %v, want the existing cluster", err)
		}
	})
}

// A process that has found an existing cluster makes no promises, even if the member that
// reported the cluster restarts without its data.
func TestResultIsFinal(t *testing.T) {
	peers := map[string][]string{"a": {"1"}, "b": {"2"}}
	s := &fakeNetwork{processes: map[string]*Bootstrapper{}}
	d := &fakeStore{rec: Record{ID: 2}}
	b := s.startWithList(t, "b", peers, d)
	s.startWithList(t, "a", peers, &fakeStore{rec: MemberRecord(0xabc, 1, "a")})
	var founded *ClusterExistsError
	if _, err := b.Run(t.Context()); !errors.As(err, &founded) || founded.Cluster != 0xabc {
		t.Fatalf("got error %v, want ClusterExistsError", err)
	}
	a := s.startWithList(t, "a", peers, &fakeStore{rec: Record{ID: 1}})
	question := a.machine.Status()
	question.Record = Record{ID: 1, Seq: 1, Phase: Proposed, Proposal: &Proposal{Cluster: 9, Proposer: 1, Seq: 1,
		Members: []Member{{ID: 1, Name: "a"}, {ID: 2, Name: "b"}}}}
	if _, err := b.HandleQuery(question.encode()); err != nil || d.rec.Phase != Free {
		t.Errorf("stored %+v, %v, want no promise", d.rec, err)
	}
}

func TestSingleMemberList(t *testing.T) {
	d := &fakeStore{rec: Record{ID: 7}}
	f, err := New(Config{Settings: Settings{Name: "a", Peers: map[string][]string{"a": nil}}, Record: d.rec, Store: d})
	if err != nil {
		t.Fatal(err)
	}
	p, err := f.Run(t.Context())
	if err != nil || p.Proposer != 7 || d.rec.Seq != 1 || d.rec.Phase != Formed {
		t.Errorf("got %+v, %v; stored %+v", p, err, d.rec)
	}
}

// Half of the responses are lost, and the queries time out.
func TestLostResponses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		peers := map[string][]string{"a": {"1"}, "b": {"2"}}
		n := 0
		var mu sync.Mutex
		s := &fakeNetwork{processes: map[string]*Bootstrapper{}, dropResponse: func() bool { mu.Lock(); defer mu.Unlock(); n++; return n%2 == 1 }}
		a := s.startWithList(t, "a", peers, &fakeStore{rec: Record{ID: 1}})
		b := s.startWithList(t, "b", peers, &fakeStore{rec: Record{ID: 2}})
		runWithTimeout := func(f *Bootstrapper) *Proposal {
			f.cfg.Client = clientFunc(func(ctx context.Context, addr string, q []byte) ([]byte, error) {
				ctx, cancel := context.WithTimeout(ctx, time.Second)
				defer cancel()
				return s.Call(ctx, addr, q)
			})
			p, err := f.Run(t.Context())
			if err != nil {
				t.Error(err)
			}
			return p
		}
		other := make(chan *Proposal)
		go func() { other <- runWithTimeout(b) }()
		if p, q := runWithTimeout(a), <-other; !p.equal(q) {
			t.Errorf("got different clusters: %+v and %+v", p, q)
		}
	})
}

type clientFunc func(ctx context.Context, addr string, question []byte) ([]byte, error)

func (f clientFunc) Call(ctx context.Context, addr string, question []byte) ([]byte, error) {
	return f(ctx, addr, question)
}

func TestRunEndsWithItsContextAndItsStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		peers := map[string][]string{"a": {"1"}, "b": {"2"}}
		s := &fakeNetwork{processes: map[string]*Bootstrapper{}}
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		if _, err := s.startWithList(t, "a", peers, &fakeStore{rec: Record{ID: 1}}).Run(ctx); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("without other members: %v", err)
		}
		full := fmt.Errorf("disk full")
		a := s.startWithList(t, "a", peers, &fakeStore{rec: Record{ID: 1}, fail: full})
		b := s.startWithList(t, "b", peers, &fakeStore{rec: Record{ID: 2}})
		ctx, cancel = context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		go b.Run(ctx)
		if _, err := a.Run(ctx); !errors.Is(err, full) {
			t.Errorf("with a failed store: %v", err)
		}
		b.mu.Lock()
		question := b.machine.Status().encode()
		b.mu.Unlock()
		if _, err := a.HandleQuery(question); !errors.Is(err, full) {
			t.Errorf("HandleQuery after a store error: %v", err)
		}
		<-ctx.Done()
		synctest.Wait()
		if r := b.machine.rec; r.Phase != Free {
			t.Errorf("the other member has stored %+v, which depends on a record that was never saved", r)
		}
	})
}

func TestInvalidQueriesAreRejected(t *testing.T) {
	s := &fakeNetwork{processes: map[string]*Bootstrapper{}}
	f := s.startWithList(t, "a", map[string][]string{"a": {"1"}}, &fakeStore{rec: Record{ID: 1}})
	var v *VersionError
	if _, err := f.HandleQuery([]byte(`{"version":7}`)); !errors.As(err, &v) || !strings.Contains(err.Error(), "version 7") {
		t.Errorf("got error %v, want a version error", err)
	}
	if _, err := f.HandleQuery([]byte(strings.Repeat(" ", maxStatusSize+1))); !errors.Is(err, errBadMessage) {
		t.Errorf("got error %v, want errBadMessage", err)
	}
}

func TestSlowClusterIsFoundBeforeAnotherForms(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		s := &fakeNetwork{processes: map[string]*Bootstrapper{}, dropResponse: func() bool { return time.Since(began) < 4*time.Second }}
		for name, record := range map[string]Record{"old": MemberRecord(7, 1, "old"), "new": {ID: 2}} {
			b, err := New(Config{Settings: Settings{Name: name, Expect: 1, Addrs: []string{name}}, Record: record, Client: s, Store: &fakeStore{}})
			if err != nil {
				t.Fatal(err)
			}
			s.processes[name] = b
		}
		s.processes["new"].AddAddrs("old")
		if p, err := s.processes["new"].Run(t.Context()); !errors.As(err, new(*ClusterExistsError)) {
			t.Errorf("formed %+v (%v), want to join", p, err)
		}
	})
}

// The addresses of replaced members would otherwise fill the table, and hide a later duplicate.
func TestSilentAddressesAreForgotten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &fakeNetwork{processes: map[string]*Bootstrapper{}}
		for id, name := range []string{"a", "b"} {
			settings := Settings{Name: name, Expect: 2, Addrs: []string{name}}
			b, err := New(Config{Settings: settings, Record: MemberRecord(7, uint64(id+1), name), Client: s, Store: &fakeStore{}})
			if err != nil {
				t.Fatal(err)
			}
			s.processes[name] = b
		}
		a := s.processes["a"]
		go a.WatchDuplicates(t.Context())
		for range 2 {
			a.AddAddrs("b", "gone")
			for _, want := range []int{2, 1} {
				time.Sleep(13 * time.Hour)
				a.mu.Lock()
				if len(a.targets) != want || a.targets["b"] == nil {
					t.Errorf("the targets are %v, want %d, including b", a.targets, want)
				}
				a.mu.Unlock()
			}
		}
	})
}
