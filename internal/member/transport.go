package member

import (
	"context"
	"errors"
	"net"
	"slices"
	"time"

	"github.com/concord-kv/concord/internal/cluster/transport"
	"github.com/concord-kv/concord/internal/member/peercall"
	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/observe"
)

// newTransport creates the transport for this member's connections to its peers.
// [transport.Transport.Call] works even before the transport's Run method has started.
func (n *Node) newTransport(id memberfile.File, l net.Listener, h *peerHandler) *transport.Transport {
	const overhead = 8 << 20
	unit := peercall.Unit(n.cfg.ElectionTimeout)
	return transport.New(transport.Config{
		ID: id.ID, Cluster: id.ClusterID, Scope: string(n.cfg.Host.Release), Listener: l, Handler: h, Logger: n.log,
		HandshakeFailed: n.record.RefusedPeer,
		RoundTrip: func(peer uint64, took time.Duration) {
			n.counters.RoundTrips.Add(peer, took)
			n.events.Peer(observe.RoundTrip, peer, took)
		},
		PeerTimeout: 3 * unit, DialTimeout: 3 * unit, HandshakeTimeout: 5 * unit, CallTimeout: 5 * unit, StreamTimeout: 10 * unit,
		Dial: n.dialPeer, MaxMessage: n.maxCommandBytes() + overhead, IsOptional: h.isOptional,
	})
}

// isOptional reports whether the peer is a learner. Without a leader, no peer is optional, because
// the local configuration may be outdated.
func (h *peerHandler) isOptional(peer uint64) bool {
	n := h.node.Load()
	if n == nil {
		return false
	}
	s := n.replica.Status()
	return s.Leader != 0 && slices.Contains(s.Learners, peer)
}

func (n *Node) startTransport(id memberfile.File, h *peerHandler) error {
	l, err := n.peerListener()
	if err != nil {
		return err
	}
	n.transport = n.newTransport(id, n.peerTLS.Listener(l), h)
	ctx, cancel := context.WithCancel(context.Background())
	n.stopTransport = cancel
	ended := make(chan error, 1)
	go func() { ended <- n.transport.Run(ctx) }()
	n.onClose("transport", func() error {
		cancel()
		if err := <-ended; err != nil && !errors.Is(err, context.Canceled) {
			return err
		}
		return nil
	})
	if n.cfg.Cluster.Name != "" {
		if err := n.startDiscovery(id, l.Addr(), h); err != nil {
			return err
		}
	}
	if n.cfg.Cluster.SecretFile != "" {
		n.background("secret file", n.watchSecretFile)
	}
	return nil
}
