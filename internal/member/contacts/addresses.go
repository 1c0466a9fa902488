package contacts

import (
	"cmp"
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync"

	"github.com/concord-kv/concord/internal/cluster/discovery"
	"github.com/concord-kv/concord/kv"
)

// Announcement contains the peer addresses that a member has announced.
type Announcement struct {
	Addrs []string `json:"addrs"`
	// Start is the number of times that the member has started. Change is the number of times that
	// its addresses have changed since the last start.
	Start  uint64 `json:"start"`
	Change uint64 `json:"change"`
}

func (a Announcement) newerThan(b Announcement) bool {
	return len(a.Addrs) > 0 && cmp.Or(cmp.Compare(a.Start, b.Start), cmp.Compare(a.Change, b.Change)) > 0
}

// Network describes the machine of a member.
type Network struct {
	// IPs returns the current addresses of the machine.
	IPs func() []netip.Addr
	// Route takes the address of a peer, and returns where that peer can reach this member, as
	// IP:PORT.
	Route func(peer string) []string
	// Provisional contains the loopback addresses that the member uses only because the machine had
	// no network at its start.
	Provisional []netip.AddrPort
}

// MachineNetwork returns a [Network] with which a member can follow changes of its host's IP
// address, or nil. Pass the address of the peer listener.
func MachineNetwork(listen net.Addr, provisional []netip.AddrPort) *Network {
	// Require a wildcard listener. One that is bound to a single IP address cannot follow the host
	// to a new address.
	if tcp, ok := listen.(*net.TCPAddr); !ok || !tcp.IP.IsUnspecified() {
		return nil
	}
	return &Network{IPs: machineIPs, Provisional: provisional, Route: func(peer string) []string {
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

// Addresses tracks the current addresses of this member and of its peers. They can be newer than
// those in the local member list. All methods are safe for concurrent use.
type Addresses struct {
	// Set by NewAddresses, then read only.
	configured kv.Member
	network    *Network
	local      []netip.Addr // the addresses of the machine at the start
	moved      func(peer, client []string)

	mu          sync.Mutex
	own         Announcement
	clientAddrs []string
	announced   map[kv.MemberID]Announcement
	listed      map[kv.MemberID][]string // the newest member list of another member
	listedAt    uint64                   // its log index
	changed     chan struct{}            // closed and replaced after each change
}

// NewAddresses returns the address tracker of a member. The argument "start" is the number of times
// that the member has started.
//
// If network is not nil, the tracker follows changes of the host's IP addresses, and calls moved()
// with the member's new addresses.
func NewAddresses(self kv.Member, start uint64, network *Network, moved func(peer, client []string)) *Addresses {
	a := &Addresses{
		configured: self, network: network, moved: moved, own: Announcement{Addrs: self.PeerAddrs, Start: start},
		clientAddrs: self.ClientAddrs, announced: map[kv.MemberID]Announcement{}, changed: make(chan struct{}),
	}
	if network != nil {
		a.local = network.IPs()
	}
	return a
}

// Changed returns a channel that is closed at the next change of an address.
func (a *Addresses) Changed() <-chan struct{} {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.changed
}

func (a *Addresses) notify() {
	close(a.changed)
	a.changed = make(chan struct{})
}

// Own returns the current addresses of this member.
func (a *Addresses) Own() (peer, client []string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.own.Addrs, a.clientAddrs
}

func (a *Addresses) announcement() Announcement {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.own
}

func (a *Addresses) relayed() map[kv.MemberID]Announcement {
	a.mu.Lock()
	defer a.mu.Unlock()
	return maps.Clone(a.announced)
}

// Announced returns the newest addresses that a member has announced, or nil.
func (a *Addresses) Announced(id kv.MemberID) []string {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.announced[id].Addrs
}

// Listed returns the peer addresses from the newest member list that a peer has sent. It returns
// nil if the caller's applied index has already reached the Raft index of that list. The caller
// must not change the result.
func (a *Addresses) Listed(applied uint64) map[kv.MemberID][]string {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.listedAt <= applied {
		return nil
	}
	return a.listed
}

// learn updates the known peer addresses from another member's status message ([Card]). The first
// argument is this member's own status, and the second is the received one.
func (a *Addresses) learn(own, other *Card) {
	a.mu.Lock()
	defer a.mu.Unlock()
	changed := false
	if other.Applied > max(own.Applied, a.listedAt) {
		changed = !maps.EqualFunc(other.Members, own.Members, slices.Equal)
		a.listed = other.Members
		a.listedAt = other.Applied
	}
	isMember := func(id kv.MemberID) bool {
		_, inOwnList := own.Members[id]
		_, inOtherList := a.listed[id]
		inNewerList := inOtherList && a.listedAt > own.Applied
		isListed := inOwnList || inNewerList
		return id != own.Member && isListed
	}
	maps.DeleteFunc(a.announced, func(id kv.MemberID, _ Announcement) bool { return !isMember(id) })
	record := func(id kv.MemberID, next Announcement) {
		if old := a.announced[id]; isMember(id) && next.newerThan(old) {
			a.announced[id] = next
			changed = changed || !slices.Equal(next.Addrs, old.Addrs)
		}
	}
	// Check whether the peer has a wrong address for this member. This can happen after our data
	// directory was copied or rolled back.
	known := other.Announced[own.Member]
	isWrong := len(known.Addrs) > 0 && !slices.Equal(known.Addrs, a.own.Addrs)
	if isWrong && !a.own.newerThan(known) {
		// Give our own address a higher version than the wrong address that the peer knows, so that
		// the peer replaces it. A version consists of the fields Start and Change.
		a.own.Start = known.Start
		a.own.Change = known.Change + 1
		changed = true
	}
	record(other.Member, other.Address)
	for id, next := range other.Announced {
		record(id, next)
	}
	if changed {
		a.notify()
	}
}

// followMachine updates this member's addresses after the host's IP address has changed.
func (a *Addresses) followMachine(members []kv.Member) {
	if a.network == nil {
		return
	}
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
	for _, addr := range a.network.Route(peer) {
		if next, err := netip.ParseAddrPort(addr); err == nil && !next.Addr().IsLoopback() {
			return next.Addr(), true
		}
	}
	return netip.Addr{}, false
}
