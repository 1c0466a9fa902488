package member

import (
	"context"
	"sync"

	"github.com/concord-kv/concord/internal/cluster/discovery"
	"github.com/concord-kv/concord/internal/diagnosis/doctor"
	"github.com/concord-kv/concord/internal/member/membership"
	"github.com/concord-kv/concord/kv"
)

func (n *Node) newDoctor() *doctor.Doctor {
	var gossip gossipAddrs
	return doctor.New(doctor.Host{
		ID: n.id, Name: n.cfg.Name, Dir: n.absoluteDir(), ElectionTimeout: n.cfg.ElectionTimeout, SlowRequest: n.cfg.SlowRequests,
		Machine: n.machine, Transport: n.transport, Reports: n.Reporter, Access: n.Access, Watches: n.watches, Events: n.events,
		Peers: n.peerClient(), Log: n.log, Store: localReader{Node: n}, Attempts: n.attempts, OperatorManaged: n.cfg.OperatorManaged,
		HasPeerList: n.cfg.Cluster.Name == "", PeerAddr: n.listenAddr(), Version: n.cfg.version(),
		Autopilot: func() []string { return n.LastDecision().Explanation },
		GossipAddr: func(id kv.MemberID) string {
			if n.discovery == nil {
				return ""
			}
			return gossip.of(kv.Member{ID: id, PeerAddrs: n.listedAddrs(id)}, n.discovery.Processes())
		},
		BrokenSources: func() []discovery.Problem {
			if n.discovery == nil {
				return nil
			}
			return n.discovery.BrokenSources()
		},
	}, n.record)
}

// gossipAddrs retains the last gossip address of each member, because discovery forgets a process
// whose port is closed.
type gossipAddrs struct{ byMember sync.Map }

// of returns the gossip address of the member, or "".
func (g *gossipAddrs) of(m kv.Member, discovered []discovery.Process) string {
	for _, p := range discovered {
		// Compare the addresses too, because a process that runs on a copy of the member's data has
		// the same ID.
		if kv.MemberID(p.ID) == m.ID && membership.SharesAddr(m, kv.Member{PeerAddrs: p.PeerAddrs}) {
			g.byMember.Store(m.ID, p.GossipAddr)
		}
	}
	addr, _ := g.byMember.LoadOrStore(m.ID, "")
	return addr.(string)
}

// localReader reads the local state. Its reads are not reported to observers.
type localReader struct{ *Node }

func (l localReader) Range(_ context.Context, r kv.Range) (kv.RangeResult, error) {
	view := l.machine.View()
	defer view.Close()
	return view.Range(&r)
}

func (l localReader) Txn(_ context.Context, t kv.Txn) (kv.TxnResult, error) {
	view := l.machine.View()
	defer view.Close()
	return view.Txn(&t)
}

// listenAddr returns the address of the peer port. 'concord etcd' can have several, and gets "".
func (n *Node) listenAddr() string {
	if n.cfg.PeerAddr != "" || n.cfg.PeerListener == nil || n.cfg.OperatorManaged {
		return n.cfg.PeerAddr
	}
	return n.cfg.PeerListener.Addr().String()
}
