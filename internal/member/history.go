package member

import (
	"context"

	"github.com/concord-kv/concord/internal/member/journaling"
	"github.com/concord-kv/concord/kv"
)

// History returns the access to the journal.
func (n *Node) History() kv.History { return n.journal }

// journalHost returns the parts of n that its journal uses. The replica and the timeline need not exist yet.
func journalHost(n *Node) journaling.Host {
	return journaling.Host{
		ID: n.id, Dir: n.cfg.Dir, Files: n.cfg.Hooks.Files, Limits: n.cfg.Limits, Log: n.log, WAL: n.wal, Done: n.done,
		Barrier: n.barrier, Caller: n.caller, Authorize: n.Authorize, PeerAddrs: n.peerAddrs, CallAddr: n.callPeer,
		RaiseLevel:  func(ctx context.Context, level uint32) error { return levelAdmin(n).RaiseLevel(ctx, level) },
		Quarantined: n.service.quarantined.Load,
		CaughtUp:    func() bool { return n.timeline.caughtUp.Load() },
		Leader:      func() kv.MemberID { return kv.MemberID(n.replica.Status().Leader) },
		Failed:      func(ctx context.Context, err error) { n.events.Failed(ctx, 0, err) },
		Propose: func(ctx context.Context, encode func([]byte) []byte) (kv.Header, error) {
			return n.proposeHeader(ctx, nil, encode)
		},
		CallMember: func(ctx context.Context, m kv.Member, r journaling.Request) (*journaling.Response, error) {
			return callMember(ctx, n, m, r, func(r *journaling.Response) kv.MemberID { return r.Member })
		},
	}
}
