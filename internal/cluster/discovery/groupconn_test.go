package discovery

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/concord-kv/concord/test/harness/poll"
)

// fakeInterface returns an interface. flags contains u (up), m (multicast) and l
// (loopback).
func fakeInterface(index int, name, flags string, addrs ...string) iface {
	i := iface{Interface: net.Interface{Index: index, Name: name}}
	for letter, flag := range map[string]net.Flags{"u": net.FlagUp, "m": net.FlagMulticast, "l": net.FlagLoopback} {
		if strings.Contains(flags, letter) {
			i.Flags |= flag
		}
	}
	for _, addr := range addrs {
		i.addrs = append(i.addrs, netip.MustParseAddr(addr))
	}
	return i
}

// fakeSocket records all operations.
type fakeSocket struct {
	joined  map[string]bool
	written []string
	bad     map[string]error
	reads   []func() (int, net.Addr, bool, error)
}

func (l *fakeSocket) join(i *net.Interface) error {
	if err := l.bad[i.Name]; err != nil {
		return err
	}
	l.joined[i.Name] = true
	return nil
}

func (l *fakeSocket) leave(i *net.Interface) error {
	delete(l.joined, i.Name)
	return nil
}

func (l *fakeSocket) write(_ []byte, on *net.Interface) error {
	l.written = append(l.written, on.Name)
	return l.bad[on.Name+" write"]
}

func (l *fakeSocket) read([]byte) (int, net.Addr, bool, error) {
	next := l.reads[0]
	l.reads = l.reads[1:]
	return next()
}

func (l *fakeSocket) Close() error { return nil }

func TestInterfaceChanges(t *testing.T) {
	lo, eth0, eth1 := fakeInterface(1, "lo", "ul", "127.0.0.1"), fakeInterface(2, "eth0", "um", "10.0.0.1"), fakeInterface(3, "eth1", "um", "10.1.0.1")
	again := fakeInterface(9, "eth1", "um", "10.1.0.1") // with another index
	l := &fakeSocket{joined: map[string]bool{}, bad: map[string]error{}}
	var list []iface
	var listErr error
	trouble := map[string]error{}
	s := &interfaceConn{multicastSocket: l, v4: true, list: func() ([]iface, error) { return list, listErr }, note: func(target string, err error) {
		delete(trouble, target)
		if err != nil {
			trouble[target] = err
		}
	}}
	step := func(what string, came bool, want ...string) {
		t.Helper()
		if got := s.updateInterfaces(); got != came {
			t.Errorf("%s: updateInterfaces = %v", what, got)
		}
		l.written = nil
		s.send(nil)
		if !slices.Equal(l.written, want) {
			t.Errorf("%s: sent on %v, want %v", what, l.written, want)
		}
	}
	step("nothing", false)
	if trouble[""] == nil {
		t.Error("a machine without interfaces is not reported as a failure")
	}
	list = []iface{eth0, lo}
	step("first", true, "lo", "eth0")
	step("no change", false, "lo", "eth0")
	list = []iface{lo, eth0, eth1}
	step("added interface", true, "lo", "eth0", "eth1")
	list = []iface{lo, eth0, again}
	step("replaced interface", true, "lo", "eth0", "eth1")
	list = []iface{lo, again}
	l.bad["eth1 write"] = errors.New("no buffer space")
	step("removed interface", false, "lo", "eth1")
	if l.joined["eth0"] || trouble["eth1"] == nil || trouble[""] != nil {
		t.Errorf("joined %v, failures %v", l.joined, trouble)
	}
	list = []iface{lo}
	step("removed failing interface", false, "lo")
	if len(trouble) != 0 {
		t.Errorf("got failures %v, want none", trouble)
	}
	l.bad["eth0"] = errors.New("too many groups")
	list = []iface{lo, eth0}
	step("interface that cannot be joined", false, "lo")
	if trouble["eth0"] == nil {
		t.Error("the failed join is not reported")
	}
	delete(l.bad, "eth0")
	step("interface that can be joined again", true, "lo", "eth0")
	listErr = errors.New("test error")
	step("interfaces not available", false, "lo", "eth0")
	if trouble[""] == nil {
		t.Error("the error of list is not reported")
	}
}

func TestUsableInterfaces(t *testing.T) {
	list := []iface{
		fakeInterface(2, "eth0", "um", "10.0.0.1", "fe80::1"), fakeInterface(3, "down", "m", "10.0.0.2"), fakeInterface(4, "tun", "u", "10.0.0.3"),
		fakeInterface(5, "bare", "um"), fakeInterface(6, "six", "um", "fd00::1"), fakeInterface(1, "lo", "ul", "127.0.0.1", "::1"),
	}
	names := func(v4 bool) (out []string) {
		for _, i := range usableInterfaces(list, v4) {
			out = append(out, i.Name)
		}
		return out
	}
	if got := names(true); !slices.Equal(got, []string{"lo", "eth0"}) {
		t.Errorf("IPv4: got %v", got)
	}
	if got := names(false); !slices.Equal(got, []string{"eth0", "six"}) {
		t.Errorf("IPv6: got %v", got)
	}
	for i := range 100 {
		list = append(list, fakeInterface(10+i, fmt.Sprint("veth", i), "um", "10.0.0.1"))
	}
	if n := len(usableInterfaces(list, true)); n != maxInterfaces {
		t.Errorf("got %d interfaces", n)
	}
}

// Unicast packets are ignored, because they can come from other networks.
func TestUnicastPacketsAreIgnored(t *testing.T) {
	from := net.UDPAddrFromAddrPort(netip.MustParseAddrPort("[::ffff:10.0.0.9]:7"))
	l := &fakeSocket{reads: []func() (int, net.Addr, bool, error){
		func() (int, net.Addr, bool, error) { return 3, from, false, nil },
		func() (int, net.Addr, bool, error) { return 5, from, true, nil },
		func() (int, net.Addr, bool, error) { return 0, nil, false, net.ErrClosed },
	}}
	s := &interfaceConn{multicastSocket: l}
	if n, from, err := s.receive(nil); n != 5 || from.String() != "10.0.0.9:7" || err != nil {
		t.Errorf("received %d bytes from %v, %v", n, from, err)
	}
	if _, _, err := s.receive(nil); !errors.Is(err, net.ErrClosed) {
		t.Error(err)
	}
}

// multicastPort returns a free UDP port and reserves it until the end of the test.
func multicastPort(t *testing.T) int {
	t.Helper()
	lc := net.ListenConfig{Control: shareAddress}
	conn, err := lc.ListenPacket(t.Context(), "udp4", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() }) // unused
	return conn.LocalAddr().(*net.UDPAddr).Port
}

// startProcess starts a Discovery with real sockets on loopback.
func startProcess(t *testing.T, id uint64, change func(*Config)) *testProcess {
	t.Helper()
	l := &testProcess{self: newTestSelf(id), handler: &recordingHandler{}}
	cfg := Config{
		Cluster: "c", Self: l.self.self, Handler: l.handler, Multicast: Multicast{Off: true},
		Gossip: Gossip{Addr: "127.0.0.1:0"},
	}
	if change != nil {
		change(&cfg)
	}
	var err error
	if l.Discovery, err = New(cfg); err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(t.Context()) // all processes of a test end at the same time
	var wg sync.WaitGroup
	wg.Go(func() { _ = l.Run(ctx) }) // always nil
	l.stop = func() { stop(); wg.Wait() }
	t.Cleanup(l.stop)
	return l
}

// scanFor repeats a scan, each time for longer, until it finds n processes.
func scanFor(t *testing.T, n int, cfg Config) ScanResult {
	t.Helper()
	for d := 500 * time.Millisecond; ; d *= 2 {
		found, err := Scan(t.Context(), cfg, d)
		if err != nil {
			t.Fatal(err)
		}
		if len(found.Processes)+len(found.Foreign) >= n || d > 30*time.Second {
			return found
		}
	}
}

// Three processes on one machine find each other by multicast, and a scan finds all of
// them.
func TestMulticastOnOneMachine(t *testing.T) {
	t.Parallel()
	port := multicastPort(t)
	air := func(c *Config) { c.BeaconKey, c.Multicast = testKey(1), Multicast{Port: port} }
	var all []*testProcess
	for id := range uint64(3) {
		all = append(all, startProcess(t, id+1, air))
	}
	for _, l := range all {
		poll.Until(t, "all other processes", func() bool { return len(l.Processes()) == 2 })
		for _, s := range l.Processes() {
			if s.Source != "multicast4" && s.Source != "multicast6" || s.From == "" || s.PeerAddrs[0] != fmt.Sprintf("10.0.0.%d:2380", s.ID) {
				t.Errorf("unexpected process %+v", s)
			}
		}
	}
	found := scanFor(t, 3, Config{Cluster: "c", BeaconKey: testKey(1), Multicast: Multicast{Port: port}})
	if !slices.Equal(ids(found.Processes), []uint64{1, 2, 3}) || len(found.Foreign) != 0 {
		t.Errorf("the scan found %+v", found)
	}
	found = scanFor(t, 3, Config{Multicast: Multicast{Port: port}})
	if len(found.Foreign) != 3 || found.Foreign[0].Cluster != "c" || len(found.Processes) != 0 {
		t.Errorf("the scan without the secret found %+v", found)
	}
	for _, l := range all {
		if _, conflicts, foreign := l.handler.events(); len(conflicts)+len(foreign) != 0 {
			t.Errorf("unexpected conflicts %+v and foreign processes %+v", conflicts, foreign)
		}
	}
}
