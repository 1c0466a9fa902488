package discovery

import (
	"context"
	"errors"
	"io"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// fakeNetwork delivers each packet to all connections, including that of the sender.
type fakeNetwork struct {
	mu    sync.Mutex
	conns []*fakeGroupConn
	sent  []fakePacket
}

type fakePacket struct {
	from *fakeGroupConn
	at   time.Time
	data []byte
}

type fakeGroupConn struct {
	network         *fakeNetwork
	addr            netip.AddrPort
	in              chan fakePacket
	done            chan struct{}
	once            sync.Once
	newInterface    bool // a new interface is available; guarded by fakeNetwork.mu
	interfaceChecks int  // number of updateInterfaces calls; guarded by fakeNetwork.mu
	fail            chan error
}

func (e *fakeNetwork) open() *fakeGroupConn {
	e.mu.Lock()
	defer e.mu.Unlock()
	addr := netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 0, 0, byte(len(e.conns) + 1)}), 2384)
	r := &fakeGroupConn{network: e, addr: addr, in: make(chan fakePacket, 1000), done: make(chan struct{}), newInterface: true, fail: make(chan error, 1)}
	e.conns = append(e.conns, r)
	return r
}

func (r *fakeGroupConn) updateInterfaces() (came bool) {
	r.network.mu.Lock()
	defer r.network.mu.Unlock()
	came, r.newInterface = r.newInterface, false
	r.interfaceChecks++
	return came
}

func (r *fakeGroupConn) send(packet []byte) {
	r.network.mu.Lock()
	defer r.network.mu.Unlock()
	sent := fakePacket{r, time.Now(), slices.Clone(packet)}
	r.network.sent = append(r.network.sent, sent)
	for _, other := range r.network.conns {
		select {
		case other.in <- sent:
		default:
		}
	}
}

func (r *fakeGroupConn) receive(buf []byte) (int, netip.AddrPort, error) {
	select {
	case sent := <-r.in:
		return copy(buf, sent.data), sent.from.addr, nil
	case err := <-r.fail:
		return 0, netip.AddrPort{}, err
	case <-r.done:
		return 0, netip.AddrPort{}, io.ErrClosedPipe
	}
}

func (r *fakeGroupConn) close() error {
	r.once.Do(func() { close(r.done) })
	return nil
}

// sendTimes returns when r has sent packets, relative to since.
func (e *fakeNetwork) sendTimes(r *fakeGroupConn, since time.Time) (out []time.Duration) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, s := range e.sent {
		if s.from == r && !s.at.Before(since) {
			out = append(out, s.at.Sub(since))
		}
	}
	return out
}

// testProcess is a running Discovery.
type testProcess struct {
	*Discovery
	self    *testSelf
	handler *recordingHandler
	conn    *fakeGroupConn // first connection
	next    chan *fakeGroupConn
	stop    func()
}

// start starts a process on the fake network.
func (e *fakeNetwork) start(t *testing.T, id uint64, change func(*Config)) *testProcess {
	t.Helper()
	l := &testProcess{self: newTestSelf(id), handler: &recordingHandler{}}
	cfg := Config{Cluster: "c", Self: l.self.self, Handler: l.handler, BeaconKey: testKey(1), Multicast: Multicast{Off: true}}
	if change != nil {
		change(&cfg)
	}
	var err error
	if l.Discovery, err = newDiscovery(cfg); err != nil {
		t.Fatal(err)
	}
	l.conn, l.next = e.open(), make(chan *fakeGroupConn, 1)
	l.next <- l.conn
	l.sources = []source{newMulticast("multicast4", l.Discovery, id, func() (groupConn, error) { return <-l.next, nil })}
	ctx, stop := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() { _ = l.Run(ctx) }) // always nil
	l.stop = func() { stop(); wg.Wait() }
	t.Cleanup(l.stop)
	return l
}

// send sends a packet from an unknown address.
func (e *fakeNetwork) send(packet []byte) {
	r := &fakeGroupConn{network: e, addr: netip.MustParseAddrPort("10.0.9.9:1")}
	r.send(packet)
}

func TestQueriesAreAnsweredImmediately(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := &fakeNetwork{}
		a, b := e.start(t, 1, nil), e.start(t, 2, nil)
		advance(0)
		for _, l := range []*testProcess{a, b} {
			l.self.change(func(a *Announcement) { a.ClusterID = 7 })
			l.Announce()
		}
		advance(5 * time.Minute)
		// A process that has just sent a beacon responds only after replyInterval.
		for slices.ContainsFunc([]*testProcess{a, b}, func(l *testProcess) bool { return len(e.sendTimes(l.conn, time.Now().Add(-replyInterval))) > 0 }) {
			advance(replyInterval)
		}
		began := time.Now()
		c := e.start(t, 3, nil)
		advance(0)
		if got := ids(c.Processes()); !slices.Equal(got, []uint64{1, 2}) {
			t.Errorf("the new process knows %v immediately, want 1 and 2", got)
		}
		for _, l := range []*testProcess{a, b} {
			if got := ids(l.Processes()); !slices.Contains(got, 3) {
				t.Errorf("the new process is missing: %v", got)
			}
			if n := len(e.sendTimes(l.conn, began)); n != 1 {
				t.Errorf("responded %d times", n)
			}
		}
		if s := c.Processes()[0]; s.From != a.conn.addr.String() || s.Source != "multicast4" || s.ClusterID != 7 {
			t.Errorf("%+v", s)
		}
	})
}

func TestBeaconIntervals(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := &fakeNetwork{}
		began := time.Now()
		a := e.start(t, 1, nil)
		advance(time.Minute)
		sent := e.sendTimes(a.conn, began)
		if n := len(sent); n < 50 || n > 78 || sent[2] > time.Second {
			t.Errorf("sent %d beacons in the first minute, the first at %v", n, sent[:3])
		}
		for i, s := range e.sent {
			if p, err := decodeBeacon(s.data); err != nil || (p.kind == beaconQuery) != (i < startQueries) {
				t.Errorf("beacon %d is %+v, %v", i, p, err)
			}
		}
		a.self.change(func(a *Announcement) { a.ClusterID = 7 })
		now := time.Now()
		a.Announce()
		advance(0)
		if n := len(e.sendTimes(a.conn, now)); n > 1 {
			t.Errorf("sent %d beacons immediately", n)
		}
		advance(replyInterval)
		if n := len(e.sendTimes(a.conn, now)); n < 1 {
			t.Error("the changed announcement was not sent immediately")
		}
		advance(10 * time.Second)
		now = time.Now()
		advance(10 * time.Minute)
		if n := len(e.sendTimes(a.conn, now)); n < 50 || n > 76 {
			t.Errorf("a member sent %d beacons in ten minutes", n)
		}
		e.mu.Lock()
		a.conn.newInterface = true // a new interface
		e.mu.Unlock()
		now = time.Now()
		advance(13 * time.Second) // up to 12 seconds until the next beacon, and then the pauses between the queries
		if n := len(e.sendTimes(a.conn, now)); n < startQueries {
			t.Errorf("sent %d beacons on a new interface", n)
		}
	})
}

// Frequent queries cause only a limited number of beacons.
func TestQueriesCannotCauseFloods(t *testing.T) {
	friend := beacon{kind: beaconQuery, instance: 99, cluster: "c"}
	for name, c := range map[string]struct {
		packet []byte
		most   int // maximum in ten seconds
	}{
		"friends":         {friend.encode(testKey(1), remoteAnnouncement(9).append(nil)), 10 * int(time.Second/replyInterval)},
		"anonymous query": {beacon{kind: beaconAnonymousQuery, instance: 99, cluster: "c"}.encode(testKey(1), nil), 10 * int(time.Second/replyInterval)},
		"other secret":    {friend.encode(testKey(2), nil), 10 * int(time.Second/foreignReplyInterval)},
		"no secret":       {beacon{kind: beaconAnonymousQuery, instance: 99}.encode(nil, nil), 10 * int(time.Second/foreignReplyInterval)},
		"other cluster":   {beacon{kind: beaconQuery, instance: 99, cluster: "d"}.encode(testKey(1), nil), 10 * int(time.Second/foreignReplyInterval)},
		"telling":         {beacon{instance: 99, cluster: "d"}.encode(testKey(1), nil), 2},
		"noise":           {[]byte("noise"), 2},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				e := &fakeNetwork{}
				a := e.start(t, 1, nil)
				a.self.change(func(a *Announcement) { a.ClusterID = 7 })
				advance(time.Minute)
				began, looks := time.Now(), a.conn.interfaceChecks
				for range 1000 {
					e.send(c.packet)
					advance(10 * time.Millisecond)
				}
				n := len(e.sendTimes(a.conn, began))
				if n > c.most+2 || c.most > 2 && n < c.most*8/10 {
					t.Errorf("sent %d beacons, want about %d", n, c.most)
				}
				if n := a.conn.interfaceChecks - looks; n > 11 {
					t.Errorf("checked interfaces %d times in ten seconds", n)
				}
			})
		})
	}
}

func TestForeignBeacons(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := &fakeNetwork{}
		a := e.start(t, 1, nil)
		b := e.start(t, 2, func(c *Config) { c.Cluster = "d" })
		c := e.start(t, 3, func(c *Config) { c.BeaconKey = testKey(2) })
		advance(time.Minute)
		for l, want := range map[*testProcess][]ForeignProcess{
			a: {{Cluster: "c", Reason: OtherSecret, Addr: c.conn.addr.String()}, {Cluster: "d", Reason: OtherCluster, Addr: b.conn.addr.String()}},
			b: {{Cluster: "c", Reason: OtherCluster, Addr: a.conn.addr.String()}, {Cluster: "c", Reason: OtherCluster, Addr: c.conn.addr.String()}},
		} {
			got := l.Foreign()
			for i := range got {
				got[i].LastSeen, got[i].Source = time.Time{}, ""
			}
			if !slices.Equal(got, want) {
				t.Errorf("process of cluster %s knows %+v, want %+v", l.cfg.Cluster, got, want)
			}
			if _, _, told := l.handler.events(); len(told) != 2 || len(l.Processes()) != 0 {
				t.Errorf("process of cluster %s: handler received %+v", l.cfg.Cluster, told)
			}
		}
	})
}

// A scan finds all processes and remains invisible to them.
func TestScanOverMulticast(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := &fakeNetwork{}
		a, b := e.start(t, 1, nil), e.start(t, 2, func(c *Config) { c.Cluster = "d" })
		for _, l := range []*testProcess{a, b} {
			l.self.change(func(a *Announcement) { a.ClusterID = l.self.announcement.ID })
			l.Announce()
		}
		advance(25 * time.Second)
		_, _, before := a.handler.events()
		insider := e.start(t, 0, func(c *Config) { c.Self = nil })
		outsider := e.start(t, 77, func(c *Config) { c.Self, c.Cluster, c.BeaconKey = nil, "", nil })
		advance(1500 * time.Millisecond)
		if got := insider.Processes(); !slices.Equal(ids(got), []uint64{1}) || len(insider.Foreign()) != 1 {
			t.Errorf("the scan with the secret found %+v", got)
		}
		if got := outsider.Foreign(); len(got) != 2 || got[0].Cluster != "c" || got[1].Cluster != "d" || len(outsider.Processes()) != 0 {
			t.Errorf("the scan without the secret found %+v", got)
		}
		if _, _, after := a.handler.events(); len(after) != len(before) || len(a.Processes()) != 0 {
			t.Errorf("the scan was reported: %+v", after)
		}
	})
}

// Recorded beacons that are sent again change nothing.
func TestReplayedBeaconsAreIgnored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := &fakeNetwork{}
		a, b := e.start(t, 1, nil), e.start(t, 2, nil)
		advance(10 * time.Second)
		b.self.change(func(a *Announcement) { a.PeerAddrs = []string{"10.0.0.2:9999"} })
		b.Announce()
		advance(time.Second)
		e.mu.Lock()
		old := e.sent[:10]
		e.mu.Unlock()
		told, _, _ := a.handler.events()
		for _, s := range old {
			e.send(s.data)
		}
		advance(0)
		if again, conflicts, _ := a.handler.events(); len(again) != len(told) || len(conflicts) != 0 {
			t.Errorf("a replayed beacon was reported: %+v, conflicts %+v", again[len(told):], conflicts)
		}
		if s := a.Processes()[0]; s.PeerAddrs[0] != "10.0.0.2:9999" {
			t.Errorf("the process has changed to %+v", s)
		}
		if s := a.Processes()[0]; s.From != b.conn.addr.String() {
			t.Errorf("From has changed to %s", s.From)
		}
	})
}

// Beacons with an announcement of another cluster or of a later version are ignored, even
// if the key is correct.
func TestInvalidBeaconContentIsIgnored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := &fakeNetwork{}
		a := e.start(t, 1, nil)
		wrong := remoteAnnouncement(5)
		wrong.Cluster = "d"
		for _, body := range [][]byte{wrong.append(nil), {9, 9}, make([]byte, maxAnnouncementSize)} {
			e.send(beacon{instance: 5, cluster: "c"}.encode(testKey(1), body))
		}
		e.send(make([]byte, maxBeaconSize+1))
		advance(time.Second)
		if found, _, foreign := a.handler.events(); len(found)+len(foreign) != 0 {
			t.Errorf("got %+v, foreign %+v", found, foreign)
		}
	})
}

// A process does not send an announcement that receivers would reject.
func TestInvalidOwnAnnouncementIsNotSent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := &fakeNetwork{}
		l := e.start(t, 1, func(c *Config) {
			c.Self = func() Announcement { return Announcement{ID: 1, Name: strings.Repeat("x", MaxName+1)} }
		})
		advance(time.Minute)
		if n := len(e.sent); n != 0 {
			t.Errorf("sent %d beacons", n)
		}
		if problems := l.Problems(); len(problems) != 1 || problems[0].Source != "self" {
			t.Errorf("got problems %+v, want one of source self", problems)
		}
	})
}

// The connection is opened again after a failure.
func TestMulticastRestartsAfterFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := &fakeNetwork{}
		a, b := e.start(t, 1, nil), e.start(t, 2, nil)
		advance(time.Second)
		old := b.conn
		old.fail <- errors.New("the network is down")
		synctest.Wait()
		if problems := b.Problems(); len(problems) != 1 || problems[0].Source != "multicast4" || !strings.Contains(problems[0].Err.Error(), "is down") {
			t.Errorf("got problems %+v", problems)
		}
		b.next <- e.open()
		b.self.change(func(a *Announcement) { a.Name = "again" })
		advance(2 * time.Second)
		if s := a.Processes()[0]; s.Name != "again" || s.From == old.addr.String() {
			t.Errorf("got %+v, want the new name and address", s)
		}
	})
}
