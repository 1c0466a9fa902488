package discovery

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// advance lets d pass in a synctest bubble and waits until all goroutines are idle.
func advance(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

// recordingHandler records all calls.
type recordingHandler struct {
	mu         sync.Mutex
	found      []Process
	conflicts  []Conflict
	foreign    []ForeignProcess
	active     atomic.Int32
	overlapped atomic.Bool
	block      chan struct{} // if set, ProcessFound waits for it
}

func (d *recordingHandler) enter() func() {
	if d.active.Add(1) > 1 {
		d.overlapped.Store(true)
	}
	d.mu.Lock()
	return func() { d.mu.Unlock(); d.active.Add(-1) }
}

func (d *recordingHandler) ProcessFound(s Process) {
	if d.block != nil {
		<-d.block
	}
	defer d.enter()()
	d.found = append(d.found, s)
}

func (d *recordingHandler) ConflictFound(c Conflict) {
	defer d.enter()()
	d.conflicts = append(d.conflicts, c)
}

func (d *recordingHandler) ForeignFound(s ForeignProcess) {
	defer d.enter()()
	d.foreign = append(d.foreign, s)
}

// events returns copies of the recorded calls.
func (d *recordingHandler) events() (found []Process, conflicts []Conflict, foreign []ForeignProcess) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.Clone(d.found), slices.Clone(d.conflicts), slices.Clone(d.foreign)
}

// testSelf provides the announcement of a process, which can be changed.
type testSelf struct {
	mu           sync.Mutex
	announcement Announcement
}

func (s *testSelf) self() Announcement {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.announcement
}

func (s *testSelf) change(f func(*Announcement)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f(&s.announcement)
}

// newTestSelf returns a testSelf with the given process ID and no cluster.
func newTestSelf(id uint64) *testSelf {
	return &testSelf{announcement: Announcement{ID: id, Name: fmt.Sprint("n", id), Incarnation: 1, PeerAddrs: []string{fmt.Sprintf("10.0.0.%d:2380", id)}}}
}

// remoteAnnouncement returns an announcement of another process of cluster "c".
func remoteAnnouncement(id uint64) Announcement {
	return Announcement{Cluster: "c", ID: id, Incarnation: 1, Stamp: 1, PeerAddrs: []string{"10.0.0.9:2380"}}
}

// withRegistry runs f with a registry and its dispatch loop in a synctest bubble.
func withRegistry(t *testing.T, f func(b *registry, d *recordingHandler, s *testSelf)) {
	synctest.Test(t, func(t *testing.T) {
		d, s := &recordingHandler{}, newTestSelf(1)
		b := newRegistry(Config{Cluster: "c", Self: s.self, Handler: d}, func(error) {})
		ctx, stop := context.WithCancel(context.Background())
		var wg sync.WaitGroup
		wg.Go(func() { b.dispatch(ctx) })
		f(b, d, s)
		stop()
		wg.Wait()
		if d.overlapped.Load() {
			t.Error("handler methods were called concurrently")
		}
	})
}

func TestStampCountsChanges(t *testing.T) {
	withRegistry(t, func(b *registry, _ *recordingHandler, s *testSelf) {
		for i := range 2 {
			a, ok := b.current()
			if !ok || a.Stamp != 1 || a.Cluster != "c" || a.GossipAddr != "" {
				t.Errorf("call %d: got announcement %+v, %v, want stamp 1 and cluster c", i, a, ok)
			}
		}
		b.setGossipAddr("127.0.0.1:1")
		if a, _ := b.current(); a.Stamp != 2 || a.GossipAddr != "127.0.0.1:1" {
			t.Errorf("%+v", a)
		}
		s.change(func(a *Announcement) { a.ClusterID = 5 })
		if b.waitsForCluster() {
			t.Error("waitsForCluster is true for a member of a cluster")
		}
		if a, _ := b.current(); a.Stamp != 3 || a.ClusterID != 5 {
			t.Errorf("%+v", a)
		}
	})
}

// An older announcement that arrives late or is replayed changes nothing.
func TestOldAnnouncementsAreIgnored(t *testing.T) {
	withRegistry(t, func(b *registry, d *recordingHandler, _ *testSelf) {
		old, now := remoteAnnouncement(2), remoteAnnouncement(2)
		now.Stamp, now.PeerAddrs = 2, []string{"10.0.0.2:1"}
		restarted := now
		restarted.Incarnation, restarted.Stamp = 2, 1
		for _, c := range []struct {
			a    Announcement
			news bool
		}{{old, true}, {old, false}, {now, true}, {old, false}, {now, false}, {restarted, true}, {now, false}, {old, false}} {
			if got := b.observe(c.a, "multicast4", "10.0.0.2:5", 0); got != c.news {
				t.Errorf("observe(%+v) = %v", c.a, got)
			}
			synctest.Wait()
		}
		if found, _, _ := d.events(); len(found) != 3 || !found[2].SameContent(restarted) || found[2].From != "10.0.0.2:5" {
			t.Errorf("handler received %+v, want three announcements", found)
		}
		if known := b.listProcesses(); len(known) != 1 || !known[0].SameContent(restarted) {
			t.Errorf("registry has %+v, want only the restarted process", known)
		}
	})
}

func TestProcessesExpire(t *testing.T) {
	withRegistry(t, func(b *registry, d *recordingHandler, _ *testSelf) {
		began := time.Now()
		b.observe(remoteAnnouncement(2), "gossip", "", 9*time.Minute)
		b.observe(remoteAnnouncement(3), "gossip", "", expireAfter)
		b.observe(remoteAnnouncement(4), "multicast4", "x", 0)
		if known := b.listProcesses(); len(known) != 2 || !known[0].LastSeen.Equal(began.Add(-9*time.Minute)) {
			t.Errorf("registry has %+v, want two processes", known)
		}
		advance(time.Minute)
		if known := b.listProcesses(); len(known) != 1 || known[0].ID != 4 {
			t.Errorf("registry has %+v, want only process 4", known)
		}
		b.gossipTargets(map[uint64]bool{4: true}) // updates LastSeen
		advance(9*time.Minute + 59*time.Second)
		if known := b.listProcesses(); len(known) != 1 {
			t.Errorf("registry has %+v, want process 4 because it still gossips", known)
		}
		b.observe(remoteAnnouncement(4), "gossip", "", 9*time.Minute+59500*time.Millisecond) // older than LastSeen
		advance(time.Second)
		if known := b.listProcesses(); len(known) != 0 {
			t.Errorf("registry has %+v, want no process", known)
		}
		if !b.observe(remoteAnnouncement(4), "gossip", "", 0) {
			t.Error("an expired process that returns is not reported as new")
		}
		synctest.Wait()
		if found, _, _ := d.events(); len(found) != 3 {
			t.Errorf("handler received %d processes, want 3", len(found))
		}
	})
}

func TestDirectSourceHasPriority(t *testing.T) {
	withRegistry(t, func(b *registry, _ *recordingHandler, _ *testSelf) {
		b.observe(remoteAnnouncement(2), "gossip", "", 0)
		b.observe(remoteAnnouncement(2), "seeds", "10.0.0.2:2380", 0)
		b.observe(remoteAnnouncement(2), "gossip", "", 0)
		if s := b.listProcesses()[0]; s.Source != "seeds" || s.From != "10.0.0.2:2380" {
			t.Errorf("%+v", s)
		}
	})
}

func TestRegistryLimit(t *testing.T) {
	withRegistry(t, func(b *registry, _ *recordingHandler, _ *testSelf) {
		for id := range uint64(maxProcesses + 10) {
			b.observe(remoteAnnouncement(id+2), "multicast4", "x", 0)
			advance(time.Millisecond)
		}
		known := b.listProcesses()
		if len(known) != maxProcesses || known[0].ID != 12 {
			t.Errorf("registry has %d processes, the first with ID %d", len(known), known[0].ID)
		}
	})
}

func TestOtherClustersAreIgnored(t *testing.T) {
	withRegistry(t, func(b *registry, d *recordingHandler, _ *testSelf) {
		a := remoteAnnouncement(2)
		a.Cluster = "d"
		b.observe(a, "seeds", "x", 0)
		b.observe(remoteAnnouncement(0), "seeds", "x", 0)
		synctest.Wait()
		if found, _, _ := d.events(); len(found)+len(b.listProcesses()) > 0 {
			t.Errorf("processes of another cluster were reported: %+v", found)
		}
	})
}

func TestForeignProcessesAreReportedOnce(t *testing.T) {
	withRegistry(t, func(b *registry, d *recordingHandler, _ *testSelf) {
		for range 3 {
			for i := range maxForeign + 10 {
				b.addForeign(ForeignProcess{Cluster: "d", Reason: OtherCluster, Addr: "x"}, fmt.Sprint(i))
				advance(time.Millisecond)
			}
		}
		synctest.Wait()
		if _, _, foreign := d.events(); len(foreign) != maxForeign || len(b.listForeign()) != maxForeign {
			t.Errorf("handler received %d foreign processes, registry has %d", len(foreign), len(b.listForeign()))
		}
		advance(expireAfter)
		if n := len(b.listForeign()); n != 0 {
			t.Errorf("%d foreign processes did not expire", n)
		}
		b.addForeign(ForeignProcess{Cluster: "d", Reason: OtherCluster, Addr: "x"}, "0")
		synctest.Wait()
		if _, _, foreign := d.events(); len(foreign) != maxForeign+1 {
			t.Errorf("handler received %d foreign processes after one returned", len(foreign))
		}
	})
}

func TestTwoClustersWithTheSameName(t *testing.T) {
	withRegistry(t, func(b *registry, d *recordingHandler, s *testSelf) {
		two, three := remoteAnnouncement(2), remoteAnnouncement(3)
		two.ClusterID, three.ClusterID = 22, 33
		b.observe(two, "gossip", "", 0)
		synctest.Wait()
		if _, conflicts, _ := d.events(); len(conflicts) != 0 {
			t.Errorf("unexpected conflicts: %+v", conflicts)
		}
		b.observe(three, "gossip", "", 0) // conflicts with process 2; this process has no cluster
		b.observe(three, "gossip", "", 0)
		synctest.Wait()
		s.change(func(a *Announcement) { a.ClusterID = 22 })
		three.Stamp++
		b.observe(three, "gossip", "", 0) // conflicts with this process
		two.Stamp++
		b.observe(two, "gossip", "", 0)
		three.Stamp++
		b.observe(three, "gossip", "", 0)
		synctest.Wait()
		_, conflicts, _ := d.events()
		if len(conflicts) != 2 || len(b.listConflicts()) != 2 {
			t.Fatalf("got conflicts %+v, want 2", conflicts)
		}
		for i, want := range [][2]uint64{{2, 3}, {1, 3}} {
			if c := conflicts[i]; c.Kind != TwoClusters || c.A.ID != want[0] || c.B.ID != want[1] || c.A.ClusterID != 22 || c.B.ClusterID != 33 {
				t.Errorf("conflict %d: %+v", i, c)
			}
		}
		advance(expireAfter)
		b.listProcesses()
		if q := b.listConflicts(); len(q) != 0 {
			t.Errorf("conflicts did not expire: %+v", q)
		}
	})
}

// A conflict is also detected when this process becomes a member of a cluster.
func TestConflictAfterOwnClusterChange(t *testing.T) {
	withRegistry(t, func(b *registry, d *recordingHandler, s *testSelf) {
		two := remoteAnnouncement(2)
		two.ClusterID = 22
		b.observe(two, "gossip", "", 0)
		s.change(func(a *Announcement) { a.ClusterID = 11 })
		b.observe(two, "gossip", "", 0) // unchanged announcement
		synctest.Wait()
		if _, conflicts, _ := d.events(); len(conflicts) != 1 {
			t.Errorf("got conflicts %+v, want 1", conflicts)
		}
	})
}

func TestDuplicateID(t *testing.T) {
	withRegistry(t, func(b *registry, d *recordingHandler, s *testSelf) {
		s.change(func(a *Announcement) { a.Incarnation = 5 })
		self, _ := b.current()
		early := self
		s.change(func(a *Announcement) { a.Name = "renamed" })
		self, _ = b.current()
		before := self
		before.Incarnation, before.Stamp = 4, 9
		for _, own := range []Announcement{self, early, before} { // own announcements: current, earlier, and before a restart
			b.observe(own, "multicast4", "x", 0)
		}
		synctest.Wait()
		if _, conflicts, _ := d.events(); len(conflicts) != 0 {
			t.Fatalf("own announcement was reported as a conflict: %+v", conflicts)
		}
		copied, again, later := self, self, self
		copied.PeerAddrs = []string{"10.0.0.77:2380"}
		again.Stamp++
		later.Incarnation++
		b.observe(copied, "multicast4", "x", 0)
		b.observe(copied, "multicast4", "x", 0)
		b.observe(again, "multicast4", "x", 0)
		b.observe(later, "multicast4", "x", 0)
		synctest.Wait()
		_, conflicts, _ := d.events()
		if len(conflicts) != 2 || conflicts[0].Kind != DuplicateID || conflicts[0].A.ID != 1 || conflicts[0].B.ID != 1 {
			t.Errorf("got conflicts %+v, want 2 with duplicate IDs", conflicts)
		}
		if len(b.listProcesses()) != 0 {
			t.Error("the registry contains its own process")
		}
	})
}

// A slow handler does not block the registry, and receives only the latest state.
func TestSlowHandlerGetsLatestState(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := &recordingHandler{block: make(chan struct{})}
		b := newRegistry(Config{Cluster: "c", Self: newTestSelf(1).self, Handler: d}, func(error) {})
		ctx, stop := context.WithCancel(context.Background())
		var wg sync.WaitGroup
		wg.Go(func() { b.dispatch(ctx) })
		a := remoteAnnouncement(2)
		for range 100 {
			a.Stamp++
			b.observe(a, "gossip", "", 0)
			synctest.Wait()
		}
		close(d.block)
		synctest.Wait()
		if found, _, _ := d.events(); len(found) != 2 || found[1].Stamp != a.Stamp {
			t.Errorf("handler received %d processes, the last with stamp %d", len(found), found[len(found)-1].Stamp)
		}
		stop()
		wg.Wait()
	})
}

// logRecorder stores log output in memory.
type logRecorder struct {
	mu  sync.Mutex
	buf bytes.Buffer
}

func (r *logRecorder) Write(p []byte) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.buf.Write(p)
}

func (r *logRecorder) lines() []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return strings.Split(strings.TrimSuffix(r.buf.String(), "\n"), "\n")[:strings.Count(r.buf.String(), "\n")]
}

func (r *logRecorder) logger() *slog.Logger { return slog.New(slog.NewTextHandler(io.Writer(r), nil)) }

func TestProblemsAreLoggedOncePerChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &logRecorder{}
		p := newProblems(r.logger())
		times := func(want int, lastHas string) {
			t.Helper()
			lines := r.lines()
			if len(lines) != want || want > 0 && !strings.Contains(lines[want-1], lastHas) {
				t.Fatalf("got %d log lines, want %d, the last with %q:\n%s", len(lines), want, lastHas, strings.Join(lines, "\n"))
			}
		}
		refused := func(port int) error { // the local port differs between attempts
			return fmt.Errorf("read tcp 10.0.0.1:%d->10.0.0.2:2380: connection refused", port)
		}
		for i := range 5 {
			p.report("seeds", "a", refused(i))
		}
		times(0, "") // failures shorter than logDelay are not logged
		if got := p.list(); len(got) != 1 || got[0].Target != "a" || got[0].Err == nil {
			t.Errorf("got problems %+v", got)
		}
		advance(logDelay)
		for i := range 5 {
			p.report("seeds", "a", refused(i))
		}
		times(1, "refused")
		for range 2 {
			p.report("seeds", "a", &net.DNSError{Err: "x", Name: "a", IsNotFound: true})
		}
		times(2, "error")
		for range 2 {
			p.report("seeds", "a", nil)
		}
		times(3, "works again")
		p.report("seeds", "a", io.EOF) // a short failure
		p.report("seeds", "a", nil)
		times(3, "works again")
		for range 2 { // failures of a whole source are logged immediately
			p.report("gossip", "", errors.New("no port"))
		}
		times(4, "level=WARN")
		p.report("seeds", "b", io.EOF)
		p.retain("seeds", func(target string) bool { return target != "b" })
		if got := p.list(); len(got) != 1 || got[0].Source != "gossip" {
			t.Errorf("got problems %+v, want only that of gossip", got)
		}
		for i := range maxProblems + 10 {
			p.report("seeds", fmt.Sprint(i), io.EOF)
		}
		if n := len(p.list()); n != maxProblems {
			t.Errorf("stored %d problems", n)
		}
	})
}

// fakeSource runs for a fixed duration and then returns err.
type fakeSource struct {
	runs     []time.Time
	err      error
	duration time.Duration
}

func (*fakeSource) name() string { return "flaky" }

func (f *fakeSource) run(ctx context.Context) error {
	f.runs = append(f.runs, time.Now())
	select {
	case <-ctx.Done():
		return nil
	case <-time.After(f.duration):
		return f.err
	}
}

func TestFailedSourcesAreRestarted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &logRecorder{}
		d, err := New(Config{Cluster: "c", Self: newTestSelf(1).self, Logger: r.logger()})
		if err != nil {
			t.Fatal(err)
		}
		bad, good := &fakeSource{err: errors.New("test error")}, &fakeSource{duration: time.Hour}
		d.sources = []source{bad, good}
		ctx, stop := context.WithTimeout(context.Background(), 10*time.Minute)
		defer stop()
		if err := d.Run(ctx); err != nil {
			t.Error(err)
		}
		// The delays are 1, 2, 4, 8, 16 and then 30 s, each with 20 % jitter.
		if n := len(bad.runs); n < 18 || n > 30 || len(good.runs) != 1 {
			t.Errorf("the failing source ran %d times, the other one %d times", n, len(good.runs))
		}
		if lines := r.lines(); len(lines) != 1 {
			t.Errorf("got log output\n%s\nwant one line", strings.Join(lines, "\n"))
		}
	})
}

func TestInvalidConfig(t *testing.T) {
	good := Config{Cluster: "c", Self: newTestSelf(1).self}
	for name, change := range map[string]func(*Config){
		"empty cluster name":        func(c *Config) { c.Cluster = "" },
		"long cluster name":         func(c *Config) { c.Cluster = strings.Repeat("x", MaxName+1) },
		"no Self":                   func(c *Config) { c.Self = nil },
		"short gossip key":          func(c *Config) { c.GossipKeys = [][]byte{make([]byte, 16)} },
		"seeds without Identify":    func(c *Config) { c.Seeds.Addrs = []string{"a"} },
		"gossip host is a name":     func(c *Config) { c.GossipKeys, c.Gossip.Addr = [][]byte{make([]byte, 32)}, "host:1" },
		"gossip port is no number":  func(c *Config) { c.GossipKeys, c.Gossip.Addr = [][]byte{make([]byte, 32)}, ":x" },
		"advertised host is a name": func(c *Config) { c.GossipKeys, c.Gossip.Advertise = [][]byte{make([]byte, 32)}, "host:1" },
		"group is unicast":          func(c *Config) { c.BeaconKey, c.Multicast.IPv4 = testKey(1), mustParseAddr("10.0.0.1") },
		"IPv4 group for IPv6":       func(c *Config) { c.BeaconKey, c.Multicast.IPv6 = testKey(1), mustParseAddr("239.1.1.1") },
		"multicast port too large":  func(c *Config) { c.BeaconKey, c.Multicast.Port = testKey(1), 70000 },
		"invalid seed":              func(c *Config) { c.Identify, c.Seeds.Addrs = rejectIdentify, []string{"a:b:c"} },
		"invalid DNS name":          func(c *Config) { c.Identify, c.Seeds.DNS = rejectIdentify, []string{"a b"} },
		"seed with port 0":          func(c *Config) { c.Identify, c.Seeds.Addrs = rejectIdentify, []string{"a:0"} },
	} {
		cfg := good
		change(&cfg)
		if _, err := New(cfg); err == nil {
			t.Errorf("%s: New returned no error", name)
		}
	}
	if _, err := New(good); err != nil {
		t.Error(err)
	}
}
