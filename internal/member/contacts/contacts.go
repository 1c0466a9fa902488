// Package contacts lets members exchange status messages ([Card]) outside of Raft. Members thus
// learn new addresses even without a leader. They also notice if a disaster recovery has split the
// cluster into independent parts. This package calls each part a "history".
//
// Messages are sent only if a member is disconnected, or after a disaster recovery.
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

// Card describes a member to another process. When one member contacts another, it sends its card
// and receives the other's card.
type Card struct {
	Cluster kv.ClusterID `json:"cluster,string"`
	Member  kv.MemberID  `json:"member,string"`
	Name    string       `json:"name"`
	// Process is a random number that identifies the running process. It distinguishes a member
	// from a process that runs on a copy of the member's data directory, and so has the same member
	// ID.
	Process uint64       `json:"process,string"`
	Address Announcement `json:"address"`

	// Members contains the peer addresses of each member, as of the log index in the field Applied.
	// It is empty until the sender has received the cluster's data.
	Members map[kv.MemberID][]string `json:"members,omitempty"`
	Applied uint64                   `json:"applied"`
	// Announced contains the addresses that other members have announced.
	Announced map[kv.MemberID]Announcement `json:"announced,omitempty"`

	Recoveries []memberfile.Recovery `json:"recoveries,omitempty"`
	// Others lists former members that a disaster recovery has excluded from this cluster, but that
	// are still running. The sender of this message includes only members that it has contacted
	// directly.
	Others []memberfile.Other `json:"others,omitempty"`
	// Leader is true if the member has a leader.
	Leader bool `json:"leader,omitempty"`
	// LastWrite is the result of [machine.Machine.LastWrite].
	LastWrite int64 `json:"last_main_write_ms,omitempty"`
	// Decided says how long ago an operator chose to keep this member's data, to end a conflict
	// between two clusters. It is 0 if there was no recent choice.
	Decided time.Duration `json:"decided,omitempty"`
}

// Host contains the data and functions of the local member that an [Exchange] needs. All fields are
// required.
type Host struct {
	Cluster   kv.ClusterID
	Member    kv.MemberID
	Name      string
	Machine   *machine.Machine
	Transport *transport.Transport
	Raft      func() replica.Status
	Addresses *Addresses
	Histories *Histories
	// Interval is the shortest time between two calls of [Exchange.Round]. It equals the election
	// timeout.
	Interval time.Duration
	// Call sends this member's status message to the process at addr, and returns the status of
	// that process.
	Call func(ctx context.Context, addr string, own *Card) (*Card, error)
	// PeerAddrs returns all known addresses of a member.
	PeerAddrs func(kv.Member) []string
	// Discovered returns the addresses of discovered processes that belong to some cluster, but are
	// not in the local member list.
	Discovered func() []string
	// Copies returns the addresses of the known processes that run on a copy of this member's data
	// directory. Copied is called when such a process is found.
	Copies func() []string
	Copied func(name string, addrs []string)
}

// slowRounds is the longest time between two calls of [Exchange.Round], as a multiple of
// [Host.Interval].
const slowRounds = 5

// Exchange trades status messages ([Card]) with other members. All methods are safe for concurrent
// use.
type Exchange struct {
	host    Host
	process uint64
	wake    chan struct{}
}

// New returns an Exchange. It also makes the transport reject the members that a disaster recovery
// has removed from this cluster.
func New(host Host) *Exchange {
	e := &Exchange{host: host, process: rand.Uint64(), wake: make(chan struct{}, 1)}
	e.separate()
	return e
}

// separate makes the transport reject the members that a disaster recovery has removed from this
// cluster.
func (e *Exchange) separate() {
	var removed []uint64
	for _, r := range e.host.Histories.Recoveries() {
		removed = append(removed, r.Removed...)
	}
	if len(removed) > 0 {
		e.host.Transport.Separate(removed)
	}
}

// Wake makes [Exchange.Run] contact the other processes without waiting for its timer. Wake does
// not block.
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

// Round exchanges self-descriptions ([Card]) with other processes. It calls all addresses in
// [Exchange.targets] concurrently, and waits until the calls have ended.
func (e *Exchange) Round(ctx context.Context) {
	e.CheckOwnAddrs()
	var calls sync.WaitGroup
	for _, addr := range e.targets(e.host.Machine.Members()) {
		calls.Go(func() { e.Contact(ctx, addr) })
	}
	calls.Wait()
}

// CheckOwnAddrs replaces the addresses of this member that are lost or were a wrong guess.
func (e *Exchange) CheckOwnAddrs() {
	h := &e.host
	l := links{reachedAt: h.Transport.ReachedAt()}
	for _, p := range h.Transport.Peers() {
		if p.Connected {
			l.peers = append(l.peers, p.Addr)
		}
	}
	h.Addresses.followMachine(h.Machine.Members(), l)
}

// targets returns the addresses that [Exchange.Round] contacts. If any member is not connected in
// both directions, the result includes all members, because any of them may know that member's new
// address. The result also includes all members while the member list has an old address of this
// member. The reason is that members may have swapped addresses, and one member must then learn all
// new addresses to update the list in a single command.
func (e *Exchange) targets(members []kv.Member) []string {
	h := &e.host
	own := h.Addresses.announcement().Addrs
	linked := map[kv.MemberID]bool{h.Member: true}
	dormant := map[kv.MemberID]bool{} // such a member makes contact itself when it returns
	inUse := slices.Clone(own)
	for _, p := range h.Transport.Peers() {
		dormant[kv.MemberID(p.ID)] = p.Dormant
		if p.Connected && p.Inbound {
			linked[kv.MemberID(p.ID)] = true
			inUse = append(inUse, p.Addr)
		}
	}
	members = slices.DeleteFunc(slices.Clone(members), func(m kv.Member) bool { return dormant[m.ID] })
	addrs := append(h.Histories.targets(), h.Copies()...)
	// All members in the list of a member without a leader may have been replaced.
	if h.Raft().Leader == 0 || len(h.Histories.Recoveries()) > 0 {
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

// Contact sends a description of this member (a [Card]) to the process at addr, and receives one in
// return. It reports whether a disaster recovery has separated that process from this cluster.
func (e *Exchange) Contact(ctx context.Context, addr string) (otherHistory bool) {
	other, err := e.host.Call(ctx, addr, e.card())
	return err == nil && e.receive(other)
}

// Serve handles the status message of another process, and replies with this member's own status.
func (e *Exchange) Serve(other *Card) *Card {
	e.receive(other)
	return e.card()
}

// Lineage returns the current ID of the cluster and its previous IDs. Two clusters that a disaster
// recovery has separated have at least one of these IDs in common.
func (e *Exchange) Lineage() []uint64 {
	return memberfile.Lineage(uint64(e.host.Cluster), e.host.Histories.Recoveries())
}

func (e *Exchange) card() *Card {
	h := &e.host
	c := &Card{
		Cluster: h.Cluster, Member: h.Member, Name: h.Name, Process: e.process, Leader: h.Raft().Leader != 0, LastWrite: h.Machine.LastWrite(),
		Address: h.Addresses.announcement(), Announced: h.Addresses.relayed(), Members: map[kv.MemberID][]string{},
	}
	c.Applied, _ = h.Machine.Hash()
	for _, m := range h.Machine.Members() {
		c.Members[m.ID] = m.PeerAddrs
	}
	h.Histories.describe(c)
	return c
}

// receive handles the self-description ([Card]) that another process has sent. It reports whether a
// disaster recovery has separated that process from this member's cluster.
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
	// Ignore the sender's address if a peer with the same member ID is still connected at another
	// address. The sender may be a clone that runs on a copy of that peer's data directory.
	for _, p := range h.Transport.Peers() {
		if kv.MemberID(p.ID) == other.Member && p.Connected && !slices.Contains(other.Address.Addrs, p.Addr) {
			other.Address = Announcement{}
		}
	}
	h.Addresses.learn(own, other)
	return false
}
