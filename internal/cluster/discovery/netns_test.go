//go:build linux && netns

package discovery

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"
)

// These tests create network namespaces. They require root and the ip command of
// iproute2: make campaign SUITE=discovery-netns.

// namespace is a network namespace.
type namespace struct{ name string }

func ip(t *testing.T, args ...string) {
	t.Helper()
	if out, err := exec.Command("ip", args...).CombinedOutput(); err != nil {
		t.Fatalf("ip %s: %v\n%s", strings.Join(args, " "), err, out)
	}
}

func newNamespace(t *testing.T, word string) namespace {
	t.Helper()
	s := namespace{fmt.Sprintf("concord-%d-%s", os.Getpid(), word)}
	ip(t, "netns", "add", s.name)
	t.Cleanup(func() { _ = exec.Command("ip", "netns", "delete", s.name).Run() })
	s.ip(t, "link", "set", "lo", "up")
	return s
}

func (s namespace) ip(t *testing.T, args ...string) {
	t.Helper()
	ip(t, append([]string{"-n", s.name}, args...)...)
}

// connect connects s to the bridge br0 in hub and assigns an address.
func (s namespace) connect(t *testing.T, hub namespace, dev, addr string) {
	t.Helper()
	port := "p" + s.name[strings.LastIndex(s.name, "-")+1:]
	s.ip(t, "link", "add", dev, "type", "veth", "peer", "name", port, "netns", hub.name)
	hub.ip(t, "link", "set", port, "master", "br0", "up")
	s.ip(t, "addr", "add", addr, "dev", dev)
	s.ip(t, "link", "set", dev, "up")
}

func newBridge(t *testing.T, word string) namespace {
	t.Helper()
	hub := newNamespace(t, word)
	hub.ip(t, "link", "add", "br0", "type", "bridge", "mcast_snooping", "0")
	hub.ip(t, "link", "set", "br0", "up")
	return hub
}

// childProcess is a discovery process in a namespace.
type childProcess struct {
	spec   childSpec
	events chan childEvent
	stdin  io.Closer
	found  map[uint64]Process
	gossip string
}

func (s namespace) start(t *testing.T, spec childSpec) *childProcess {
	t.Helper()
	text, err := json.Marshal(spec)
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command("ip", "netns", "exec", s.name, os.Args[0])
	cmd.Env = append(os.Environ(), childEnv+"="+string(text))
	cmd.Stderr = os.Stderr
	in, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	p := &childProcess{spec: spec, events: make(chan childEvent, 1000), stdin: in, found: map[uint64]Process{}}
	read := make(chan struct{})
	go func() {
		defer close(read)
		defer close(p.events)
		for lines := bufio.NewScanner(out); lines.Scan(); {
			var e childEvent
			if err := json.Unmarshal(lines.Bytes(), &e); err == nil {
				p.events <- e
			}
		}
	}()
	t.Cleanup(func() {
		_ = in.Close() // ends the process
		<-read
		if err := cmd.Wait(); err != nil {
			t.Errorf("child %d: %v", spec.ID, err)
		}
	})
	return p
}

// waitFor reads events until ok returns true.
func (p *childProcess) waitFor(t *testing.T, what string, ok func(childEvent) bool) time.Duration {
	t.Helper()
	bound := time.After(60 * time.Second)
	for {
		select {
		case e, open := <-p.events:
			if !open {
				t.Fatalf("child %d ended while waiting for %s", p.spec.ID, what)
			}
			if e.Found != nil {
				p.found[e.Found.ID] = *e.Found
			}
			if e.Gossip != "" {
				p.gossip = e.Gossip
			}
			if ok(e) {
				return e.After
			}
		case <-bound:
			t.Fatalf("child %d: timeout waiting for %s; it knows %v", p.spec.ID, what, p.found)
		}
	}
}

// waitForProcesses waits until p knows the gossip addresses of all given processes.
func (p *childProcess) waitForProcesses(t *testing.T, ids ...uint64) {
	t.Helper()
	after := p.waitFor(t, fmt.Sprint(ids), func(childEvent) bool {
		return !slices.ContainsFunc(ids, func(id uint64) bool { return id != p.spec.ID && p.found[id].GossipAddr == "" })
	})
	t.Logf("%d knows %v after %v", p.spec.ID, ids, after)
}

func TestNetnsOnlyLoopback(t *testing.T) {
	s := newNamespace(t, "lo")
	var procs []*childProcess
	for id := range uint64(3) {
		procs = append(procs, s.start(t, childSpec{ID: id + 1, Cluster: "c"}))
	}
	for _, p := range procs {
		p.waitForProcesses(t, 1, 2, 3)
	}
	survey := s.start(t, childSpec{Cluster: "c", Scan: 3 * time.Second})
	survey.waitFor(t, "findings", func(e childEvent) bool {
		if e.ScanResult != nil && (len(e.ScanResult.Known) != 3 || len(e.ScanResult.Strangers) > 0) {
			t.Errorf("the scan found %+v", e.ScanResult)
		}
		return e.ScanResult != nil
	})
	for name, spec := range map[string]childSpec{"other cluster": {Cluster: "d"}, "other secret": {Cluster: "c", Secret: 1}} {
		spec.Scan = 3 * time.Second
		s.start(t, spec).waitFor(t, "findings", func(e childEvent) bool {
			if e.ScanResult != nil && (len(e.ScanResult.Known) != 0 || len(e.ScanResult.Strangers) != 3) {
				t.Errorf("%s: the scan found %+v", name, e.ScanResult)
			}
			return e.ScanResult != nil
		})
	}
}

func TestNetnsOneNetwork(t *testing.T) {
	hub := newBridge(t, "hub")
	var procs []*childProcess
	for id := range uint64(3) {
		s := newNamespace(t, fmt.Sprint("n", id+1))
		s.connect(t, hub, "eth0", fmt.Sprintf("10.77.0.%d/24", id+1))
		procs = append(procs, s.start(t, childSpec{ID: id + 1, Cluster: "c"}))
	}
	for _, p := range procs {
		p.waitForProcesses(t, 1, 2, 3)
	}
	s := newNamespace(t, "foe")
	s.connect(t, hub, "eth0", "10.77.0.9/24")
	foreign := s.start(t, childSpec{ID: 9, Cluster: "c", Secret: 1})
	for _, p := range append(procs, foreign) {
		p.waitFor(t, "a foreign process", func(e childEvent) bool { return e.Foreign != nil && e.Foreign.Reason == OtherSecret })
		if _, ok := p.found[9]; ok || p == foreign && len(p.found) > 0 {
			t.Error("processes with different secrets found each other")
		}
	}
}

// Discovery follows new networks and address changes.
func TestNetnsNetworkChanges(t *testing.T) {
	hub := newBridge(t, "hub")
	a, b := newNamespace(t, "a"), newNamespace(t, "b")
	a.connect(t, hub, "eth0", "10.77.0.1/24")
	first := a.start(t, childSpec{ID: 1, Cluster: "c"})
	second := b.start(t, childSpec{ID: 2, Cluster: "c"})
	second.waitFor(t, "gossip on loopback", func(e childEvent) bool { return strings.HasPrefix(e.Gossip, "127.") })
	b.connect(t, hub, "eth0", "10.77.0.2/24")
	for _, p := range []*childProcess{first, second} {
		p.waitFor(t, "the other process on the new network", func(childEvent) bool {
			other := p.found[3-p.spec.ID]
			return strings.HasPrefix(other.GossipAddr, "10.77.0.")
		})
	}
	b.ip(t, "addr", "flush", "dev", "eth0", "scope", "global")
	b.ip(t, "addr", "add", "10.77.0.22/24", "dev", "eth0")
	first.waitFor(t, "the new address of the other process", func(childEvent) bool {
		return strings.HasPrefix(first.found[2].GossipAddr, "10.77.0.22:")
	})
}

// Process 2 is in two networks. Gossip connects the processes of both, which multicast
// cannot reach.
func TestNetnsGossipAcrossNetworks(t *testing.T) {
	one, two := newBridge(t, "hub1"), newBridge(t, "hub2")
	a, b, c := newNamespace(t, "a"), newNamespace(t, "b"), newNamespace(t, "c")
	a.connect(t, one, "eth0", "10.77.0.1/24")
	b.connect(t, one, "eth0", "10.77.0.2/24")
	b.connect(t, two, "eth1", "10.78.0.2/24")
	c.connect(t, two, "eth0", "10.78.0.3/24")
	first := a.start(t, childSpec{ID: 1, Cluster: "c"})
	third := c.start(t, childSpec{ID: 3, Cluster: "c"})
	b.start(t, childSpec{ID: 2, Cluster: "c"}).waitForProcesses(t, 1, 2, 3)
	first.waitForProcesses(t, 1, 2, 3)
	third.waitForProcesses(t, 1, 2, 3)
	for _, s := range []Process{first.found[3], third.found[1]} {
		if s.Source != "gossip" || s.From != "" {
			t.Errorf("process %d was found by source %s from %q, want gossip", s.ID, s.Source, s.From)
		}
	}
}
