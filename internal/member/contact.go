package member

import (
	"context"
	"errors"
	"slices"

	"github.com/concord-kv/concord/internal/cluster/bootstrap"
	"github.com/concord-kv/concord/internal/cluster/transport"
	"github.com/concord-kv/concord/internal/member/contacts"
	"github.com/concord-kv/concord/internal/member/membership"
	"github.com/concord-kv/concord/internal/member/peercall"
	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/internal/sys/wakeup"
	"github.com/concord-kv/concord/kv"
)

// contactMessage carries a member's status ([contacts.Card]) to another member. Requests and
// responses both have this type.
type contactMessage struct {
	Card *contacts.Card `json:"contact"`
	// Introduction contains the sender's peer addresses. A member that runs with the option
	// OperatorManaged sends this field instead of the field Card.
	Introduction *introduction `json:"introduction,omitempty"`
}

// introduction tells another member the peer addresses of the sender. The receiver needs them if
// its member list is so outdated that it lacks them.
type introduction struct {
	Cluster   kv.ClusterID  `json:"cluster,string"`
	Member    kv.MemberID   `json:"member,string"`
	PeerAddrs []string      `json:"addrs"`
	Removed   []kv.MemberID `json:"removed"`
}

var errOtherHistory = kv.Errorf(kv.FailedPrecondition, "the member belongs to a recovered copy of this cluster")

// openContacts creates n.addresses, which tracks member addresses, and n.histories, which detects
// whether a disaster recovery has split the cluster. The state machine must already be restored.
func (n *Node) openContacts(id memberfile.File) error {
	saved, err := memberfile.LoadBranches(n.cfg.Hooks.Files, n.cfg.Dir)
	if err != nil {
		return memberFileError(err)
	}
	saved.Recoveries = saved.Completed(id.ID, func(id uint64) bool { return n.machine.Removed(kv.MemberID(id)) })
	var network *contacts.Network
	if n.transport == nil || n.cfg.OperatorManaged { // the member contacts no other history
		saved = memberfile.Branches{}
	} else {
		network = contacts.MachineNetwork(n.cfg.PeerListener.Addr(), n.wildcards.provisional, n.wildcards.guessed)
	}
	n.addresses = contacts.NewAddresses(n.memberEntry(), id.StartCount, network, func(peer, client []string) {
		n.log.Warn("the address of this machine has changed; announcing it to the other members", "peer", peer, "client", client)
		n.discovery.setAddrs(peer, client)
	})
	n.histories = contacts.NewHistories(contacts.HistoriesConfig{
		Member: n.id, Keep: n.cfg.KeepData, Rejoin: n.cfg.Rejoin, Interval: n.cfg.ElectionTimeout, Logger: n.log,
		Save:    func(b memberfile.Branches) error { return memberfile.SaveBranches(n.cfg.Hooks.Files, n.cfg.Dir, b) },
		Changed: func() { n.conflicts.change(func() {}) },
	}, saved)
	return nil
}

func (n *Node) contactHost(cluster kv.ClusterID) contacts.Host {
	return contacts.Host{
		Cluster: cluster, Member: n.id, Name: n.cfg.Name, Interval: n.cfg.ElectionTimeout,
		Machine: n.machine, Transport: n.transport, Raft: n.replica.Status, Addresses: n.addresses, Histories: n.histories,
		PeerAddrs:  n.peerAddrs,
		Discovered: func() []string { return n.discovery.unlistedAddrs(n.machine.Members()) },
		Copies:     func() []string { return n.conflicts.copyAddrs(uint64(cluster), copyExpiry*n.cfg.ElectionTimeout) },
		Copied: func(name string, addrs []string) {
			n.addConflict(&bootstrap.DuplicateCluster{
				Cluster: uint64(cluster), Other: uint64(cluster), Name: name, OtherAddrs: addrs, WarnOnly: n.conflicts.cloneOnlyWarns.Load(),
			})
		},
		Call: func(ctx context.Context, addr string, own *contacts.Card) (*contacts.Card, error) {
			response := contactMessage{Card: new(contacts.Card)}
			if err := n.callPeer(ctx, addr, contactMessage{Card: own}, &response); err != nil || response.Card == nil {
				return nil, errors.Join(errors.New("no card was received"), err)
			}
			return response.Card, nil
		},
	}
}

func (n *Node) serveContact(_ context.Context, r contactMessage) (contactMessage, error) {
	if r.Introduction != nil {
		n.acceptIntroduction(r.Introduction)
		return contactMessage{}, nil
	}
	if n.contacts == nil {
		return contactMessage{}, kv.ErrUnsupported
	}
	return contactMessage{Card: n.contacts.Serve(r.Card)}, nil
}

// contactLoop returns the background loop that sends this member's addresses to other members,
// outside of Raft.
func (n *Node) contactLoop() func(context.Context) error {
	return func(ctx context.Context) error {
		if n.contacts != nil {
			n.contacts.Run(ctx)
		} else if n.transport != nil {
			n.introduceRegularly(ctx)
		}
		return nil
	}
}

// introduceRegularly sends this member's address to peers that do not seem to know it. They cannot
// learn it through Raft, because they need it to answer Raft messages.
func (n *Node) introduceRegularly(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-wakeup.After(n.cfg.ElectionTimeout):
		}
		for _, p := range n.transport.Peers() {
			// Send our own address to a peer that we can reach, but that does not connect back. It
			// may not know where to find us.
			if p.Connected && !p.Inbound {
				own := &introduction{Cluster: n.machine.Cluster(), Member: n.id, PeerAddrs: n.listedAddrs(n.id), Removed: n.machine.RemovedIDs()}
				_ = n.callPeer(ctx, p.Addr, contactMessage{Card: new(contacts.Card), Introduction: own}, new(contactMessage)) // the next round retries
			}
		}
	}
}

// acceptIntroduction handles a message in which a peer introduces itself, by passing the peer's
// addresses to the transport.
func (n *Node) acceptIntroduction(from *introduction) {
	slices.Sort(from.Removed) // the list grows with the age of the cluster
	isUnknown := func(id kv.MemberID) bool {
		_, found := slices.BinarySearch(from.Removed, id)
		return !found
	}
	if from.Cluster != n.machine.Cluster() {
		return
	}
	// Ignore the sender if its list of removed members lacks one of ours. It may belong to the
	// cluster from before a disaster recovery, and its snapshot could overwrite the recovered data.
	lacksRemoval := slices.ContainsFunc(n.machine.RemovedIDs(), isUnknown)
	if lacksRemoval || n.machine.Removed(from.Member) {
		return
	}
	n.transport.SetPeer(uint64(from.Member), slices.Concat(from.PeerAddrs, n.listedAddrs(from.Member))...)
}

// listedAddrs returns the peer addresses of a member in the local member list, or nil.
func (n *Node) listedAddrs(id kv.MemberID) []string {
	for _, m := range n.machine.Members() {
		if m.ID == id {
			return m.PeerAddrs
		}
	}
	return nil
}

// addressCondition reports that this member has a new address, and reaches no member to which it
// could announce that address. Otherwise it returns nil.
func (n *Node) addressCondition() *kv.Condition {
	if n.transport == nil || n.cfg.Cluster.Name == "" || n.isOnlyVoter() || n.histories.Conflict() != nil {
		return nil
	}
	own, _ := n.addresses.Own()
	listed := n.listedAddrs(n.id)
	hasMoved := len(own) > 0 && len(listed) > 0 && !membership.SharesAddr(kv.Member{PeerAddrs: own}, kv.Member{PeerAddrs: listed})
	if !hasMoved || slices.ContainsFunc(n.transport.Peers(), func(p transport.PeerStatus) bool { return p.Connected }) {
		return nil
	}
	return &kv.Condition{
		Name: "address", Minor: true,
		Reason: "its address has changed from " + listed[0] + " to " + own[0] + ", and it finds no other member",
		Next: "if the other members have new addresses too, restart them with 'join: " + own[0] + "' in their settings (flag --join); " +
			"otherwise check that they run, and the firewall",
	}
}

// searchHistories checks, after a disaster recovery, whether the original cluster is still running
// with its own history of writes. It is called during startup, before the recovered member accepts
// writes.
func (n *Node) searchHistories(ctx context.Context) {
	if n.contacts != nil && len(n.histories.Recoveries()) > 0 && n.isOnlyVoter() {
		ctx, cancel := context.WithTimeout(ctx, 2*peercall.Unit(n.cfg.ElectionTimeout))
		defer cancel()
		n.contacts.Round(ctx)
	}
}

// seekOtherHistory is for a cluster that a disaster recovery has split into two clusters with
// different histories. It configures this member to join the other one. Call it when the member
// discards its own data.
func (c *Config) seekOtherHistory() {
	saved, _ := memberfile.LoadBranches(c.Hooks.Files, c.Dir) // a damaged file is discarded too
	for _, o := range saved.Others {
		if c.Cluster.Name != "" {
			// Add the other cluster's addresses to those that this member contacts to find a
			// cluster. The configured addresses may not lead to that cluster.
			c.Cluster.SeedAddrs = slices.Concat(c.Cluster.SeedAddrs, o.Addrs)
			c.Cluster.JoinOnly = true
		}
	}
}
