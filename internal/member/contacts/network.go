package contacts

import (
	"net"
	"net/netip"
	"slices"

	"github.com/concord-kv/concord/internal/cluster/discovery"
	"github.com/concord-kv/concord/kv"
)

// Network describes the machine of a member.
type Network struct {
	// IPs returns the current addresses of the machine.
	IPs func() []netip.Addr
	// Route takes the address of a peer, and returns where that peer can reach this member, as
	// IP:PORT.
	Route func(peer string) []string
	// Provisional contains the addresses that the member uses only because the machine had
	// no network at its start.
	Provisional []netip.AddrPort
	// Guessed contains the addresses that no operator has chosen.
	Guessed []string
}

// MachineNetwork returns a [Network] with which a member can follow changes of its host's IP
// address, or nil. Pass the address of the peer listener.
func MachineNetwork(listen net.Addr, provisional []netip.AddrPort, guessed []string) *Network {
	// Require a wildcard listener. One that is bound to a single IP address cannot follow the host
	// to a new address.
	if tcp, ok := listen.(*net.TCPAddr); !ok || !tcp.IP.IsUnspecified() {
		return nil
	}
	return &Network{IPs: machineIPs, Provisional: provisional, Guessed: guessed, Route: func(peer string) []string {
		addrs, _ := discovery.AdvertiseTo(listen.String(), peer) // after an error, the next round tries again
		return addrs
	}}
}

// HasJumboFrames reports whether this machine can send packets that are too large for ordinary
// Ethernet.
func HasJumboFrames() bool {
	all, _ := net.Interfaces() // after an error, large writes still enable the test
	return slices.ContainsFunc(all, func(i net.Interface) bool {
		isUp := i.Flags&net.FlagUp != 0
		isLoopback := i.Flags&net.FlagLoopback != 0
		return isUp && !isLoopback && i.MTU > 1500
	})
}

func machineIPs() (ips []netip.Addr) {
	addrs, _ := net.InterfaceAddrs() // after an error, Route finds no replacement either
	for _, addr := range addrs {
		if prefix, err := netip.ParsePrefix(addr.String()); err == nil {
			ips = append(ips, prefix.Addr())
		}
	}
	return ips
}

// links is what the open connections say about the addresses of this member.
type links struct {
	reachedAt []netip.Addr // the addresses of this machine to which peers are connected
	peers     []string     // the addresses to which this member is connected
}

// followMachine updates this member's addresses after the host's IP address has changed, or a guess
// has proved wrong.
func (a *Addresses) followMachine(members []kv.Member, l links) {
	if a.network == nil {
		return
	}
	a.following.Lock()
	defer a.following.Unlock()
	a.reconsiderGuess(l)
	ips := a.network.IPs()
	replace := func(configured, current []string) (next []string) {
		for _, addr := range configured {
			old, err := netip.ParseAddrPort(addr)
			// Check whether the address was an IP address of this host. A host name, or the address
			// of a NAT or load balancer, must not be replaced.
			wasLocal := err == nil && slices.Contains(a.local, old.Addr())
			isLost := wasLocal && !slices.Contains(ips, old.Addr())
			if isLost || slices.Contains(a.network.Provisional, old) {
				ip, ok := a.replacement(members)
				if !ok {
					return current // the machine has lost its address, and has no new one yet
				}
				addr = netip.AddrPortFrom(ip, old.Port()).String()
			}
			if !slices.Contains(next, addr) {
				next = append(next, addr)
			}
		}
		return next
	}
	oldPeer, oldClient := a.Own()
	peer := replace(a.configured.PeerAddrs, oldPeer)
	client := replace(a.configured.ClientAddrs, oldClient)
	if slices.Equal(peer, oldPeer) && slices.Equal(client, oldClient) {
		return
	}
	a.mu.Lock()
	a.own.Addrs = peer
	a.clientAddrs = client
	a.own.Change++
	a.notify()
	a.mu.Unlock()
	a.moved(peer, client)
}

// replacement returns a new IP address for this member: the local address that this machine uses to
// reach another member.
func (a *Addresses) replacement(members []kv.Member) (_ netip.Addr, ok bool) {
	peer := ""
	if i := slices.IndexFunc(members, func(m kv.Member) bool { return m.ID != a.configured.ID && len(m.PeerAddrs) > 0 }); i >= 0 {
		peer = members[i].PeerAddrs[0]
	}
	next, ok := firstRemote(a.network.Route(peer))
	return next.Addr(), ok
}

// reconsiderGuess replaces guessed peer addresses that do not work, for example those of an
// interface that came up before the one that leads to the cluster.
func (a *Addresses) reconsiderGuess(l links) {
	better, found := a.betterGuess(l)
	// Peers connect back within moments, so one check without their connections proves nothing.
	isCertain := a.doubted || slices.Contains(l.reachedAt, better.Addr())
	a.doubted = found && !isCertain
	if !found || !isCertain {
		return
	}
	a.configured.PeerAddrs = []string{better.String()}
	if !slices.Contains(a.local, better.Addr()) {
		a.local = append(a.local, better.Addr())
	}
}

// betterGuess returns the address from which this member reaches a connected peer. It finds none if
// a current address works: a peer is connected to it, or the route to a peer starts at it.
func (a *Addresses) betterGuess(l links) (better netip.AddrPort, found bool) {
	own, _ := a.Own()
	isReached := slices.ContainsFunc(own, func(text string) bool {
		addr, err := netip.ParseAddrPort(text)
		return err == nil && slices.Contains(l.reachedAt, addr.Addr())
	})
	if !a.isGuess || isReached {
		return netip.AddrPort{}, false
	}
	var routes []string
	for _, peer := range l.peers {
		routes = append(routes, a.network.Route(peer)...)
		if overlap(routes, own) {
			return netip.AddrPort{}, false
		}
	}
	return firstRemote(routes)
}

// firstRemote returns the first address that is not a loopback address.
func firstRemote(addrs []string) (_ netip.AddrPort, found bool) {
	for _, text := range addrs {
		if addr, err := netip.ParseAddrPort(text); err == nil && !addr.Addr().IsLoopback() {
			return addr, true
		}
	}
	return netip.AddrPort{}, false
}
