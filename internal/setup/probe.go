package setup

import (
	"context"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/concord-kv/concord/internal/setup/invitation"
	"github.com/concord-kv/concord/internal/sys/resolver"
	"github.com/concord-kv/concord/kv"
)

// probeGrace is how long a joining machine waits for the other addresses in the join token after
// one address has responded. It waits because it prefers the addresses that come first in the
// token, even if they respond later.
const probeGrace = 300 * time.Millisecond

// probe is the result of an attempt to open a TCP connection to one of the addresses in a join
// token.
type probe struct {
	addr          string
	local, remote netip.AddrPort
	failure       string // empty if another process has accepted the connection
	own           bool   // the address leads to a listener of this process
}

func (p probe) open() bool { return p.failure == "" }

// sameMachine reports whether the remote address of the connection belongs to this machine.
func (p probe) sameMachine() bool {
	return p.remote.Addr().IsLoopback() || p.remote.Addr() == p.local.Addr()
}

// findCluster tests which addresses in the join token are reachable. It returns one reachable peer
// address, through which the new member can join. It also returns the cluster's client addresses,
// reachable ones first.
func (j *Joiner) findCluster(ctx context.Context, token *invitation.Token) (seed probe, endpoints []string, err error) {
	var peers, clients []probe
	var both sync.WaitGroup
	both.Go(func() { peers = j.probeAll(ctx, token.PeerAddrs) })
	both.Go(func() { clients = j.probeAll(ctx, token.Endpoints) })
	both.Wait()
	for _, open := range []bool{true, false} {
		for _, p := range clients {
			if p.open() == open && !p.own {
				endpoints = append(endpoints, p.addr)
			}
		}
	}
	switch at := slices.IndexFunc(peers, probe.open); {
	case ctx.Err() != nil:
		return seed, nil, ctx.Err()
	case at >= 0 && len(endpoints) > 0:
		return peers[at], endpoints, nil
	case slices.ContainsFunc(clients, probe.open):
		return seed, nil, kv.WithNextStep(kv.Errorf(kv.Unavailable,
			"cannot connect to the peer port of a member, and the token was not used: %s", failures(peers)),
			"open this TCP port in the firewall, in both directions, and repeat the command; "+otherNetwork+"--peer-addr")
	}
	return seed, nil, kv.WithNextStep(kv.Errorf(kv.Unavailable,
		"cannot connect to any member, and the token was not used: %s", failures(append(clients, peers...))),
		"check that a member runs, open these TCP ports in the firewall, and repeat the command; "+otherNetwork+"--client-addr and --peer-addr")
}

const otherNetwork = "if the addresses belong to another network, create a new token after you have repeated the member's command with "

func failures(probes []probe) string {
	var reasons []string
	for _, p := range probes {
		if !p.open() {
			reasons = append(reasons, p.failure)
		}
	}
	return strings.Join(reasons, "; ")
}

// probeAll connects to all addresses at the same time.
func (j *Joiner) probeAll(ctx context.Context, addrs []string) []probe {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	startGrace := sync.OnceFunc(func() { time.AfterFunc(probeGrace, cancel) })
	var attempts sync.WaitGroup
	probes := make([]probe, len(addrs))
	for i, addr := range addrs {
		attempts.Go(func() {
			probes[i] = j.probe(ctx, addr)
			if probes[i].open() {
				startGrace()
			}
		})
	}
	attempts.Wait()
	return probes
}

func (j *Joiner) probe(ctx context.Context, addr string) probe {
	conn, err := resolver.DialOnce(ctx, addr, dialTimeout)
	if err != nil {
		return probe{addr: addr, failure: strings.Replace(err.Error(), "operation was canceled", "i/o timeout", 1)}
	}
	defer conn.Close()
	p := probe{addr: addr, local: addrPort(conn.LocalAddr()), remote: addrPort(conn.RemoteAddr())}
	for _, l := range j.Listeners {
		own := addrPort(l.Addr())
		if own == p.remote || own.Addr().IsUnspecified() && own.Port() == p.remote.Port() && p.sameMachine() {
			p.own, p.failure = true, addr+" is an address of this machine"
		}
	}
	return p
}

func addrPort(addr net.Addr) netip.AddrPort {
	parsed, _ := netip.ParseAddrPort(addr.String()) // the address of a TCP socket is valid
	return parsed
}

// checkNotLoopback returns an error if a joining member has only loopback addresses, but the
// cluster runs on another machine. The cluster cannot test this itself: a connection to such an
// address would reach its own machine.
func checkNotLoopback(addrs []string, seed *probe) error {
	external := func(addr string) bool {
		host, _, _ := net.SplitHostPort(addr) // the settings were checked
		return host != "localhost" && !net.ParseIP(host).IsLoopback()
	}
	if seed.sameMachine() || len(addrs) == 0 || slices.ContainsFunc(addrs, external) {
		return nil
	}
	_, port, _ := net.SplitHostPort(addrs[0])
	return kv.WithNextStep(kv.Errorf(kv.InvalidArgument,
		"the members cannot connect to the peer address %s of this machine, and the token was not used", addrs[0]),
		"repeat the command with --peer-addr "+net.JoinHostPort(seed.local.Addr().String(), port))
}
