package contacts

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"sync"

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

// Addresses tracks the current addresses of this member and of its peers. They can be newer than
// those in the local member list. All methods are safe for concurrent use.
type Addresses struct {
	// Set by NewAddresses, then read only.
	network *Network
	moved   func(peer, client []string)

	following  sync.Mutex   // held by followMachine, which owns these fields
	configured kv.Member    // as at the start, or with the correction of a guess
	local      []netip.Addr // the addresses of the machine at the start, and those of corrections
	isGuess    bool         // no operator has chosen the peer addresses
	doubted    bool         // the previous check has found a better address than the guess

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
		a.isGuess = overlap(self.PeerAddrs, network.Guessed)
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
