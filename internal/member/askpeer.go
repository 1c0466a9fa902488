package member

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"sync/atomic"

	"github.com/concord-kv/concord/internal/cluster/transport"
	"github.com/concord-kv/concord/internal/member/membership"
	"github.com/concord-kv/concord/internal/member/reports"
	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/kv"
)

// PeerState is the result of [AskPeer].
type PeerState uint8

// The states of the process at a peer address.
const (
	// PeerAbsent: no member of the cluster runs at the address.
	PeerAbsent PeerState = iota
	// PeerUnknown: a process accepts connections, but does not respond. It may need a secret or a
	// certificate.
	PeerUnknown
	PeerWithoutLeader
	PeerWithLeader
)

// AskPeer asks the member at the peer address addr for its state. A member of a different cluster
// counts as absent. The calling process does not join the cluster. Of cfg, only the cluster name,
// the secret and the election timeout are used.
func AskPeer(ctx context.Context, cfg Config, cluster kv.ClusterID, addr string) (PeerState, error) {
	n := newNode(Config{Cluster: cfg.Cluster, ElectionTimeout: cfg.ElectionTimeout, Logger: slog.New(slog.DiscardHandler)})
	var connected atomic.Bool
	n.cfg.Hooks.Dial = func(ctx context.Context, addr string) (net.Conn, error) {
		conn, err := dialAddr(ctx, addr)
		connected.Store(err == nil)
		return conn, err
	}
	if err := n.initSecurity(); err != nil {
		return PeerUnknown, err
	}
	n.transport = n.newTransport(memberfile.File{ID: membership.RandomID()}, nil, nil) // for calls only
	var response reports.StatusResponse
	err := n.callPeer(ctx, addr, reports.StatusRequest{Status: true}, &response)
	_, starting := errors.AsType[*transport.RemoteError](err)
	s := response.Status
	inOtherCluster := s != nil && s.Report.Cluster != cluster
	switch {
	case !connected.Load() || inOtherCluster:
		return PeerAbsent, nil
	case starting:
		return PeerWithoutLeader, nil
	case s == nil:
		return PeerUnknown, nil
	case s.Report.Leader == 0:
		return PeerWithoutLeader, nil
	}
	return PeerWithLeader, nil
}
