package member

import (
	"context"
	"sync"

	"github.com/concord-kv/concord/internal/member/doctor"
	"github.com/concord-kv/concord/kv"
)

func (n *Node) newDoctor() *doctor.Doctor {
	// gossip retains the last gossip address of each member, because discovery forgets a process whose port is closed.
	var gossip sync.Map
	return doctor.New(doctor.Host{
		ID: n.id, Name: n.cfg.Name, Dir: n.absoluteDir(), ElectionTimeout: n.cfg.ElectionTimeout, SlowRequest: n.cfg.SlowRequests,
		Machine: n.machine, Transport: n.transport, Reports: n.Reporter, Access: n.Access, Watches: n.watches, Events: n.events,
		Peers: n.peerClient(), Log: n.log, Store: localReader{Node: n}, Attempts: n.attempts,
		GossipAddr: func(id kv.MemberID) string {
			if n.discovery != nil {
				for _, p := range n.discovery.Processes() {
					gossip.Store(kv.MemberID(p.ID), p.GossipAddr)
				}
			}
			addr, _ := gossip.LoadOrStore(id, "")
			return addr.(string)
		},
	}, n.record)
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
