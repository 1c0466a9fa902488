package discovery

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/concord-kv/concord/test/harness/poll"
)

// fakePeers implements [Config.Identify] for the processes of a test.
type fakePeers struct {
	mu  sync.Mutex
	all map[string]func() Announcement
}

func (p *fakePeers) add(addr string, self func() Announcement) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.all == nil {
		p.all = map[string]func() Announcement{}
	}
	p.all[addr] = self
}

func (p *fakePeers) identify(_ context.Context, addr string) (Announcement, error) {
	p.mu.Lock()
	self, ok := p.all[addr]
	p.mu.Unlock()
	if !ok {
		return Announcement{}, errors.New("connection refused")
	}
	return self(), nil
}

// withGossip sets a gossip key and seed addresses. Each test needs its own key. Otherwise, a
// process could join another test that reuses the port of a stopped process.
func withGossip(p *fakePeers, key byte, seeds ...string) func(*Config) {
	return func(c *Config) {
		c.GossipKeys = [][]byte{append(make([]byte, 31), key)}
		c.Seeds, c.Identify = Seeds{Addrs: seeds}, p.identify
	}
}

// Processes that know only a common seed find each other through gossip. Changes are
// distributed to all of them.
func TestGossipDistributesAnnouncements(t *testing.T) {
	t.Parallel()
	p := &fakePeers{}
	hub := startProcess(t, 1, withGossip(p, 11))
	poll.Until(t, "gossip", func() bool { return hub.GossipAddr() != "" })
	p.add("10.0.0.1:2380", hub.Self)
	var all []*testProcess
	for id := range uint64(4) {
		all = append(all, startProcess(t, id+2, withGossip(p, 11, "10.0.0.1")))
	}
	for _, l := range append(all, hub) {
		poll.Until(t, "all other processes", func() bool { return len(l.Processes()) == 4 })
	}
	for _, s := range all[0].Processes() {
		if seed := s.ID == 1; seed != (s.Source == "seeds") || seed != (s.From != "") || s.GossipAddr == "" {
			t.Errorf("unexpected process %+v", s)
		}
	}
	all[3].self.change(func(a *Announcement) { a.PeerAddrs, a.ClusterID = []string{"10.0.0.77:2380"}, 9 })
	all[3].Announce()
	for _, l := range append(all[:3:3], hub) {
		poll.Until(t, "the changed announcement", func() bool {
			return slices.ContainsFunc(l.Processes(), func(s Process) bool { return s.ID == 5 && s.ClusterID == 9 && s.PeerAddrs[0] == "10.0.0.77:2380" })
		})
	}
	var stopped sync.WaitGroup
	for _, l := range append(all, hub) {
		stopped.Go(l.stop)
	}
	stopped.Wait()
	for _, l := range append(all, hub) {
		if l.GossipAddr() != "" {
			t.Error("GossipAddr is set after Run has ended")
		}
	}
}

// A process with another gossip key exchanges no announcements.
func TestGossipWithAnotherKey(t *testing.T) {
	t.Parallel()
	p := &fakePeers{}
	hub := startProcess(t, 1, withGossip(p, 12))
	poll.Until(t, "gossip", func() bool { return hub.GossipAddr() != "" })
	p.add("10.0.0.1:2380", hub.Self)
	otherKey := startProcess(t, 9, withGossip(p, 13, "10.0.0.1")) // knows the address of hub, but not its key
	sameKey := startProcess(t, 2, withGossip(p, 12, "10.0.0.1"))
	poll.Until(t, "a failed join", func() bool {
		return slices.ContainsFunc(otherKey.Problems(), func(p Problem) bool { return p.Source == "gossip" && p.Target == hub.GossipAddr() })
	})
	poll.Until(t, "the process with the same key", func() bool { return slices.Equal(ids(hub.Processes()), []uint64{2}) && len(sameKey.Processes()) == 1 })
	if got := ids(otherKey.Processes()); !slices.Equal(got, []uint64{1}) {
		t.Errorf("the process with another key knows %v, want only its seed", got)
	}
}

// A process that restarts with another address is found before the old address is
// considered dead.
func TestGossipAfterARestart(t *testing.T) {
	t.Parallel()
	p := &fakePeers{}
	hub := startProcess(t, 1, withGossip(p, 14))
	poll.Until(t, "gossip", func() bool { return hub.GossipAddr() != "" })
	p.add("10.0.0.1:2380", hub.Self)
	addr := ""
	for incarnation, changes := uint64(0), 0; changes < 3; incarnation++ {
		l := startProcess(t, 2, func(c *Config) {
			withGossip(p, 14, "10.0.0.1")(c)
			self := c.Self
			c.Self = func() Announcement {
				a := self()
				a.Incarnation += incarnation
				return a
			}
		})
		poll.Until(t, "the new address", func() bool {
			known := hub.Processes()
			return len(known) == 1 && known[0].GossipAddr != "" && known[0].GossipAddr == l.GossipAddr() && known[0].Incarnation == incarnation+1
		})
		if l.GossipAddr() != addr { // the operating system can assign the same port again
			addr = l.GossipAddr()
			changes++
		}
		l.stop()
	}
}

// newTestGossip returns a gossip source that does not run.
func newTestGossip(t *testing.T, cfg Gossip, m hostNetwork, logger *slog.Logger) (*gossip, *registry) {
	t.Helper()
	d, err := New(Config{Cluster: "c", Self: newTestSelf(1).self, GossipKeys: [][]byte{make([]byte, 32)}, Gossip: cfg, Logger: logger})
	if err != nil {
		t.Fatal(err)
	}
	g := d.sources[0].(*gossip)
	g.host = m
	return g, d.registry
}

// loopbackNetwork returns a machine that has only a loopback interface.
func loopbackNetwork() hostNetwork {
	return hostNetwork{func() ([]iface, error) { return []iface{fakeInterface(1, "lo", "ul", "127.0.0.1")}, nil }, func() []netip.Addr { return nil }}
}

func TestGossipUsesTheGivenTimeout(t *testing.T) {
	g, _ := newTestGossip(t, Gossip{Timeout: time.Minute}, loopbackNetwork(), nil)
	if got := g.config(1, netip.MustParseAddrPort("127.0.0.1:5"), nil).TCPTimeout; got != time.Minute {
		t.Errorf("an exchange may take %v, want a minute", got)
	}
}

func TestGossipUsesAnotherPort(t *testing.T) {
	busy, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer busy.Close()
	port := busy.Addr().(*net.TCPAddr).Port
	r := &logRecorder{}
	g, _ := newTestGossip(t, Gossip{}, loopbackNetwork(), r.logger())
	w, err := g.listenDefault("127.0.0.1", port)
	if err != nil {
		t.Fatal(err)
	}
	defer w.Shutdown()
	if w.GetAutoBindPort() == port || w.GetAutoBindPort() == 0 {
		t.Errorf("gossip uses port %d", w.GetAutoBindPort())
	}
	if lines := r.lines(); len(lines) != 1 || !strings.Contains(lines[0], fmt.Sprintf("port=%d", w.GetAutoBindPort())) {
		t.Errorf("got log output\n%s\nwant one line with the port", strings.Join(lines, "\n"))
	}
	// A configured port is not replaced by another one.
	g, _ = newTestGossip(t, Gossip{Addr: busy.Addr().String()}, loopbackNetwork(), r.logger())
	if err := g.run(t.Context()); err == nil {
		t.Error("gossip started on a port in use")
	}
}

func TestGossipFollowsAddressChange(t *testing.T) {
	t.Parallel()
	var mu sync.Mutex
	addrs := []string{"127.0.0.1"}
	set := func(to ...string) {
		mu.Lock()
		defer mu.Unlock()
		addrs = to
	}
	g, b := newTestGossip(t, Gossip{Addr: ":0"}, hostNetwork{func() ([]iface, error) {
		mu.Lock()
		defer mu.Unlock()
		return []iface{fakeInterface(1, "lo", "ul", addrs...)}, nil
	}, func() []netip.Addr { return nil }}, nil)
	ctx, stop := context.WithCancel(t.Context())
	done := make(chan error)
	go func() { done <- g.run(ctx) }()
	at := func(host string) func() bool {
		return func() bool { return strings.HasPrefix(b.gossipAddr(), host+":") }
	}
	poll.Until(t, "the first address", at("127.0.0.1"))
	set("127.0.0.3")
	signal(g.changed)
	poll.Until(t, "the second address", at("127.0.0.3"))
	stop()
	if err := <-done; err != nil {
		t.Error(err)
	}
}

func TestAdvertisedGossipAddress(t *testing.T) {
	for _, c := range []struct {
		cfg  Gossip
		want string
	}{
		{Gossip{}, "127.0.0.1:5"}, {Gossip{Addr: ":0"}, "127.0.0.1:5"}, {Gossip{Addr: "10.0.0.7:9"}, "10.0.0.7:5"},
		{Gossip{Addr: ":0", Advertise: "203.0.113.1:99"}, "203.0.113.1:99"}, {Gossip{Addr: "[fd00::1]:0"}, "[fd00::1]:5"},
	} {
		g, _ := newTestGossip(t, c.cfg, loopbackNetwork(), nil)
		if at, err := g.advertisedAddr(5); err != nil || at.String() != c.want {
			t.Errorf("%+v: advertisedAddr = %v, %v, want %s", c.cfg, at, err, c.want)
		}
	}
	g, _ := newTestGossip(t, Gossip{}, hostNetwork{func() ([]iface, error) { return nil, nil }, func() []netip.Addr { return nil }}, nil)
	if _, err := g.advertisedAddr(5); err == nil {
		t.Error("got an advertised address on a machine without addresses")
	}
}

func TestProcessIDInMemberlistName(t *testing.T) {
	g, _ := newTestGossip(t, Gossip{}, loopbackNetwork(), nil)
	for _, id := range []uint64{1, 1<<64 - 1} {
		if name := g.config(id, netip.MustParseAddrPort("127.0.0.1:1"), nil).Name; idFromName(name) != id {
			t.Errorf("the name of process %x is %s", id, name)
		}
	}
	for _, name := range []string{"", "host", "-1"} {
		if idFromName(name) != 0 {
			t.Errorf("idFromName(%q) = %x, want 0", name, idFromName(name))
		}
	}
}

func newTestTransport(t *testing.T) *boundedTransport {
	t.Helper()
	w, err := newBoundedTransport("127.0.0.1", 0, log.New(io.Discard, "", 0))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := w.Shutdown(); err != nil {
			t.Error(err)
		}
	})
	return w
}

// dialConns opens n connections to w.
func dialConns(t *testing.T, w *boundedTransport, n int) (conns []net.Conn) {
	t.Helper()
	for range n {
		raw, err := net.Dial("tcp", net.JoinHostPort("127.0.0.1", strconv.Itoa(w.GetAutoBindPort())))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { raw.Close() })
		conns = append(conns, raw)
	}
	return conns
}

func TestGossipConnectionLimits(t *testing.T) {
	w := newTestTransport(t)
	conns := dialConns(t, w, maxInboundConns)
	var taken []net.Conn
	for range conns {
		taken = append(taken, <-w.StreamCh())
	}
	over := dialConns(t, w, 1)[0]
	_ = over.SetReadDeadline(time.Now().Add(30 * time.Second)) // cannot fail on an open TCP connection
	if _, err := over.Read(make([]byte, 1)); err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("a connection over the limit was not closed: %v", err)
	}
	taken[0].Close()
	taken[0].Close() // the second call has no effect
	next := dialConns(t, w, 1)[0]
	s := <-w.StreamCh()
	// At most maxConnBytes are read.
	go func() {
		_, _ = next.Write(make([]byte, 2*maxConnBytes)) // fails after the limit
	}()
	if n, err := io.Copy(io.Discard, s); n != maxConnBytes || !errors.Is(err, errConnLimit) {
		t.Errorf("read %d bytes, %v", n, err)
	}
	if err := w.Shutdown(); err != nil {
		t.Error(err)
	}
	if _, err := taken[1].Read(make([]byte, 1)); err == nil {
		t.Error("a connection is still open after Shutdown")
	}
}

func TestInterruptClosesGossipConnections(t *testing.T) {
	w := newTestTransport(t)
	there, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer there.Close()
	conn, err := w.DialTimeout(there.Addr().String(), time.Minute)
	if err != nil {
		t.Fatal(err)
	}
	read := make(chan error)
	go func() {
		_, err := conn.Read(make([]byte, 1))
		read <- err
	}()
	w.interrupt()
	if err := <-read; err == nil {
		t.Error("Read succeeded after interrupt")
	}
	if _, err := w.DialTimeout(there.Addr().String(), time.Minute); err == nil {
		t.Error("DialTimeout succeeded after interrupt")
	}
}
