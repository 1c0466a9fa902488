package member

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"slices"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord/internal/cluster/bootstrap"
	"github.com/concord-kv/concord/internal/cluster/transport"
	"github.com/concord-kv/concord/internal/member/peercall"
	"github.com/concord-kv/concord/internal/member/reports"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/observe"
)

// peerHandler receives the messages and calls of other members. While the cluster is being formed,
// it handles only bootstrap calls. It handles Raft messages and other requests only after
// [peerHandler.serve] was called.
type peerHandler struct {
	bootstrapper atomic.Pointer[bootstrap.Bootstrapper]
	discovery    atomic.Pointer[peerDiscovery]
	node         atomic.Pointer[Node]
	serving      chan struct{} // closed by serve
	timeout      time.Duration
	// callerAddrs contains the addresses of the last peer that called while this member was still
	// starting. If the start fails, sendFailure reports the failure to that peer first.
	callerAddrs atomic.Pointer[[]string]
	sentFailure bool // a peer has responded to sendFailure; owned by the goroutine of Open
}

var _ transport.Handler = (*peerHandler)(nil)

func newPeerHandler(electionTimeout time.Duration) *peerHandler {
	return &peerHandler{serving: make(chan struct{}), timeout: peercall.Timeout(electionTimeout)}
}

func (h *peerHandler) serve(n *Node) {
	h.node.Store(n)
	close(h.serving)
}

var (
	errEmptyCall = errors.New("empty call")
	errStarting  = bootstrap.ErrStarting
)

// isStarting reports whether another process has responded to a call with errStarting. The
// transport carries only the text of an error.
func isStarting(err error) bool {
	remote, ok := errors.AsType[*transport.RemoteError](err)
	return ok && remote.Text == errStarting.Error()
}

func (h *peerHandler) Receive(from uint64, ch transport.Channel, payload []byte) {
	if n := h.node.Load(); n != nil {
		n.replica.Receive(from, ch, payload)
	}
}

// ReceiveStream implements [transport.Handler]. It first waits until this member is ready. The
// leader sends a snapshot as soon as it can connect, and a member that has just joined may not be
// ready at that time.
func (h *peerHandler) ReceiveStream(from uint64, header []byte, body io.Reader) error {
	select {
	case <-h.serving:
		return h.node.Load().replica.ReceiveStream(from, header, body)
	case <-time.After(h.timeout):
		return errStarting
	}
}

func (h *peerHandler) ReceiveCall(_ string, payload []byte) ([]byte, error) {
	if len(payload) == 0 {
		return nil, errEmptyCall
	}
	b := h.bootstrapper.Load()
	n := h.node.Load()
	switch {
	case payload[0] == callIdentify:
		return h.discovery.Load().announcement()
	case payload[0] == callBootstrap && b != nil:
		return b.HandleQuery(payload[1:])
	case payload[0] == callRequest && n != nil:
		return n.servePeerCall(payload[1:])
	case payload[0] == callRequest: // the member serves no requests yet, but sendFailure may need the address of the caller
		m := new(contactMessage)
		if err := json.Unmarshal(payload[1:], m); err == nil && m.Card != nil && len(m.Card.Address.Addrs) > 0 {
			h.callerAddrs.Store(&m.Card.Address.Addrs)
			h.addBootstrapAddrs(m.Card.Address.Addrs...) // a member without data can join there
		}
	}
	return nil, errStarting
}

func (h *peerHandler) PeerUp(id uint64) {
	if n := h.node.Load(); n != nil {
		n.replica.PeerUp(id)
		n.events.Peer(observe.Connected, id, 0)
	}
}

func (h *peerHandler) PeerDown(id uint64) {
	if n := h.node.Load(); n != nil {
		n.replica.PeerDown(id)
		n.events.Peer(observe.Disconnected, id, 0)
		if n.contacts != nil {
			n.contacts.Wake()
		}
	}
}

// inOtherHistory reports whether one of the addresses belongs to a member that a disaster recovery
// has split off from this cluster.
func (h *peerHandler) inOtherHistory(addrs []string) bool {
	ctx, cancel := context.WithTimeout(context.Background(), h.timeout)
	defer cancel()
	select {
	case <-h.serving:
		c := h.node.Load().contacts
		return c != nil && slices.ContainsFunc(addrs, func(addr string) bool { return c.Contact(ctx, addr) })
	case <-ctx.Done():
		return false
	}
}

func (h *peerHandler) addBootstrapAddrs(addrs ...string) {
	if b := h.bootstrapper.Load(); b != nil {
		b.AddAddrs(addrs...)
	}
}

// updatePeers adds and removes transport peers when the member list changes.
func (n *Node) updatePeers(ctx context.Context) error {
	for {
		changed := n.machine.ConfigChanged()
		found := n.discovery.nextFound()
		announced := n.addresses.Changed()
		raftChanged := n.replica.Changed()
		n.addPeers(n.knownMembers())
		n.rejectRemovedPeers()
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		case <-raftChanged:
		case <-found:
		case <-announced:
		}
	}
}

// rejectRemovedPeers makes the transport reject all removed members, which thereby learn of their
// removal. A removed voter is rejected only after the joint configuration has ended. Until then, it
// may be needed for a majority of the old configuration if another voter fails.
func (n *Node) rejectRemovedPeers() {
	removed := n.machine.RemovedIDs()
	status := n.replica.Status()
	for _, id := range removed {
		if status.HasVote(uint64(id)) {
			n.addOutgoingVoter(id)
		} else {
			n.transport.RemovePeer(uint64(id))
		}
	}
}

// addOutgoingVoter lets the transport connect to a removed voter that Raft still needs during joint
// consensus. After a restart, that voter's address may be unknown, so the transport tries all
// configured addresses. A wrong address is harmless, because the handshake verifies the member ID.
func (n *Node) addOutgoingVoter(id kv.MemberID) {
	addrs := n.peerAddrs(kv.Member{ID: id})
	isPeer := slices.ContainsFunc(n.transport.Peers(), func(p transport.PeerStatus) bool { return p.ID == uint64(id) })
	if len(addrs) == 0 && !isPeer {
		addrs = n.configuredAddrs()
	}
	if len(addrs) > 0 {
		n.transport.SetPeer(uint64(id), addrs...)
	}
}

// knownMembers returns the local member list, plus the members that appear only in a newer list
// that another member has sent. The current leader may be such an additional member.
func (n *Node) knownMembers() []kv.Member {
	applied, _ := n.machine.Hash()
	members := n.machine.Members()
	for id := range n.addresses.Listed(applied) {
		if !n.machine.Removed(id) && !slices.ContainsFunc(members, func(m kv.Member) bool { return m.ID == id }) {
			members = append(members, kv.Member{ID: id})
		}
	}
	return members
}

func (n *Node) addPeers(members []kv.Member) {
	for _, m := range members {
		if addrs := n.peerAddrs(m); len(addrs) > 0 && m.ID != n.id {
			n.transport.SetPeer(uint64(m.ID), addrs...)
		}
	}
}

// peerAddrs returns all known peer addresses of m. The addresses in the local member list come
// last, because that list gets no updates while this member has no leader.
func (n *Node) peerAddrs(m kv.Member) []string {
	if n.cfg.OperatorManaged {
		return m.PeerAddrs
	}
	var announced, listed, addrs []string
	if n.addresses != nil { // it is nil while the member joins
		applied, _ := n.machine.Hash()
		announced = n.addresses.Announced(m.ID)
		listed = n.addresses.Listed(applied)[m.ID]
	}
	for _, addr := range slices.Concat(announced, n.discovery.memberAddrs(m.ID), listed, []string{n.cfg.Peers[m.Name]}, m.PeerAddrs) {
		if addr != "" && !slices.Contains(addrs, addr) {
			addrs = append(addrs, addr)
		}
	}
	return addrs
}

// peerAddr returns the address at which this member is connected to m, or else the first address of
// m.
func (n *Node) peerAddr(m kv.Member) string {
	for _, p := range n.transport.Peers() {
		if kv.MemberID(p.ID) == m.ID && p.Addr != "" {
			return p.Addr
		}
	}
	if addrs := n.peerAddrs(m); len(addrs) > 0 {
		return addrs[0]
	}
	return ""
}

// configuredAddrs returns the addresses of all other processes of the cluster, from discovery and
// from the option Peers.
func (n *Node) configuredAddrs() []string {
	addrs := n.discovery.addrs()
	for name, addr := range n.cfg.Peers {
		if name != n.cfg.Name {
			addrs = append(addrs, addr)
		}
	}
	return addrs
}

// warnWithoutPeers runs on a member that was started without peer networking. It logs an error if
// the member has no leader, and its data belongs to a cluster with several members.
func (n *Node) warnWithoutPeers(ctx context.Context) error {
	for {
		changed := n.machine.ConfigChanged()
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(n.cfg.ElectionTimeout): // the log is being replayed
		}
		if s := n.replica.Status(); s.Leader == 0 && len(s.Voters)+len(s.Learners) > 1 {
			n.log.Error(reports.NoPeersReason + "; " + reports.NoPeersAdvice)
			return nil
		}
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		}
	}
}
