// Package contacts lets members exchange a [Card] outside of Raft. A member thereby announces a new address
// without a leader, and detects another history of its cluster. A cluster whose members are all connected,
// and that was never recovered, exchanges no cards.
package contacts

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/concord-kv/concord/internal/cluster/transport"
	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/internal/sys/backoff"
	"github.com/concord-kv/concord/internal/sys/wakeup"
	"github.com/concord-kv/concord/kv"
)

// Card describes a member. It is both the request and the response of a contact.
type Card struct {
	Cluster kv.ClusterID `json:"cluster,string"`
	Member  kv.MemberID  `json:"member,string"`
	Name    string       `json:"name"`
	// Process is random. It distinguishes a member from a process on a copy of its data directory.
	Process uint64       `json:"process,string"`
	Address Announcement `json:"address"`

	// Members contains the peer addresses in the member list at the log index Applied. It is empty until the
	// member has received its data.
	Members map[kv.MemberID][]string `json:"members,omitempty"`
	Applied uint64                   `json:"applied"`
	// Announced contains the addresses that other members have announced.
	Announced map[kv.MemberID]Announcement `json:"announced,omitempty"`

	Recoveries []memberfile.Recovery `json:"recoveries,omitempty"`
	// Others are the members of other histories that have responded to this member itself.
	Others []memberfile.Other `json:"others,omitempty"`
	// Leader is true if the member has a leader.
	Leader bool `json:"leader,omitempty"`
	// Decided is the time since an operator has selected the data of the member, or 0 without a recent decision.
	Decided time.Duration `json:"decided,omitempty"`
}

// Host gives an [Exchange] access to its member. All fields are required.
type Host struct {
	Cluster   kv.ClusterID
	Member    kv.MemberID
	Name      string
	Machine   *machine.Machine
	Transport *transport.Transport
	Raft      func() replica.Status
	Addresses *Addresses
	Histories *Histories
	// Interval is the shortest time between two rounds of contacts: the election timeout.
	Interval time.Duration
	// Call sends a card to the process at addr, and returns its card.
	Call func(ctx context.Context, addr string, own *Card) (*Card, error)
	// PeerAddrs returns all known addresses of a member.
	PeerAddrs func(kv.Member) []string
	// Discovered returns the addresses of the processes that have a cluster, but are not in the member list.
	Discovered func() []string
	// Copies returns the addresses of the known processes on a copy of this member's data. Copied reports one.
	Copies func() []string
	Copied func(name string, addrs []string)
}

// slowRounds is the longest time between two rounds, in units of [Host.Interval].
const slowRounds = 5

// Exchange sends and receives the cards of one member. All methods are safe for concurrent use.
type Exchange struct {
	host    Host
	process uint64
	wake    chan struct{}
}

// New returns an Exchange. From now on, the transport rejects the members of other histories.
func New(host Host) *Exchange {
	e := &Exchange{host: host, process: rand.Uint64(), wake: make(chan struct{}, 1)}
	e.separate()
	return e
}

// separate makes the transport reject the members that a recovery has removed.
func (e *Exchange) separate() {
	var removed []uint64
	for _, r := range e.host.Histories.Recoveries() {
		removed = append(removed, r.Removed...)
	}
	if len(removed) > 0 {
		e.host.Transport.Separate(removed)
	}
}

// Wake starts the next round early. It does not block.
func (e *Exchange) Wake() {
	select {
	case e.wake <- struct{}{}:
	default:
	}
}

// Run contacts other processes until ctx ends.
func (e *Exchange) Run(ctx context.Context) {
	h := &e.host
	pause := h.Interval
	for {
		select {
		case <-ctx.Done():
			return
		case <-e.wake:
			pause = h.Interval
			select { // most lost connections are open again by then
			case <-ctx.Done():
				return
			case <-time.After(h.Interval / 2):
			}
		case <-wakeup.After(pause):
		}
		began := time.Now()
		e.Round(ctx)
		if ctx.Err() == nil {
			h.Histories.endRound(began)
		}
		pause = backoff.Next(pause, 0, slowRounds*h.Interval)
		if h.Histories.Conflict() != nil || len(h.Copies()) > 0 {
			pause = h.Interval
		}
	}
}

// Round contacts all processes that may know something new, and waits for their responses.
func (e *Exchange) Round(ctx context.Context) {
	members := e.host.Machine.Members()
	e.host.Addresses.followMachine(members)
	var calls sync.WaitGroup
	for _, addr := range e.targets(members) {
		calls.Go(func() { e.Contact(ctx, addr) })
	}
	calls.Wait()
}

// targets returns the addresses for a round. If one member is not connected in both directions, they include all
// members, because any of them can know its new address. The same applies while the member list has an old address of this
// member: after a swap of addresses, one member must learn all new ones to update the list in one command.
func (e *Exchange) targets(members []kv.Member) []string {
	h := &e.host
	own := h.Addresses.announcement().Addrs
	linked := map[kv.MemberID]bool{h.Member: true}
	inUse := slices.Clone(own)
	for _, p := range h.Transport.Peers() {
		if p.Connected && p.Inbound {
			linked[kv.MemberID(p.ID)] = true
			inUse = append(inUse, p.Addr)
		}
	}
	addrs := append(h.Histories.targets(), h.Copies()...)
	if len(h.Histories.Recoveries()) > 0 {
		addrs = append(addrs, h.Discovered()...)
	}
	addrs = slices.DeleteFunc(addrs, func(addr string) bool { return slices.Contains(inUse, addr) })
	unsettled := func(m kv.Member) bool {
		hasOldOwnAddr := m.ID == h.Member && len(own) > 0 && !slices.Equal(m.PeerAddrs, own)
		return !linked[m.ID] || hasOldOwnAddr
	}
	if h.Histories.Conflict() != nil || slices.ContainsFunc(members, unsettled) {
		for _, m := range members {
			if m.ID != h.Member {
				addrs = append(addrs, h.PeerAddrs(m)...)
			} else if !overlap(m.PeerAddrs, own) {
				addrs = append(addrs, m.PeerAddrs...) // another member, or the original of this copy
			}
		}
	}
	slices.Sort(addrs)
	return slices.Compact(addrs)
}

func overlap[T comparable](a, b []T) bool {
	return slices.ContainsFunc(a, func(v T) bool { return slices.Contains(b, v) })
}

// Contact exchanges cards with the process at addr. It reports whether that process belongs to another history.
func (e *Exchange) Contact(ctx context.Context, addr string) (otherHistory bool) {
	other, err := e.host.Call(ctx, addr, e.card())
	return err == nil && e.receive(other)
}

// Serve processes the card of another process, and returns the card of this member.
func (e *Exchange) Serve(other *Card) *Card {
	e.receive(other)
	return e.card()
}

// Lineage returns the current and the previous IDs of the cluster. Histories of one cluster have a common ID.
func (e *Exchange) Lineage() []uint64 {
	return memberfile.Lineage(uint64(e.host.Cluster), e.host.Histories.Recoveries())
}

func (e *Exchange) card() *Card {
	h := &e.host
	c := &Card{
		Cluster: h.Cluster, Member: h.Member, Name: h.Name, Process: e.process, Leader: h.Raft().Leader != 0,
		Address: h.Addresses.announcement(), Announced: h.Addresses.relayed(), Members: map[kv.MemberID][]string{},
	}
	c.Applied, _ = h.Machine.Hash()
	for _, m := range h.Machine.Members() {
		c.Members[m.ID] = m.PeerAddrs
	}
	h.Histories.describe(c)
	return c
}

// receive processes the card of another process, and reports whether that process belongs to another history of this cluster.
func (e *Exchange) receive(other *Card) (otherHistory bool) {
	h := &e.host
	isRelated := overlap(e.Lineage(), memberfile.Lineage(uint64(other.Cluster), other.Recoveries))
	if !isRelated || other.Process == e.process {
		return false
	}
	own := e.card()
	switch h.Histories.observe(own, other) {
	case differs:
		if len(own.Others) == 0 {
			e.Wake() // inform the other members
		}
		return true
	case unknown:
		return false
	case adopted:
		e.separate()
	}
	if other.Member == h.Member {
		h.Copied(other.Name, other.Address.Addrs)
		return false
	}
	// Ignore the announced address if the member is still connected at another one. The announcement can come from a copy.
	for _, p := range h.Transport.Peers() {
		if kv.MemberID(p.ID) == other.Member && p.Connected && !slices.Contains(other.Address.Addrs, p.Addr) {
			other.Address = Announcement{}
		}
	}
	h.Addresses.learn(own, other)
	return false
}
