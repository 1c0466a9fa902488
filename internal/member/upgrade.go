package member

import (
	"context"
	"slices"
	"sync"

	"github.com/concord-kv/concord/internal/diagnosis/doctor"
	"github.com/concord-kv/concord/internal/member/levels"
	"github.com/concord-kv/concord/internal/member/membership"
	"github.com/concord-kv/concord/internal/member/peercall"
	"github.com/concord-kv/concord/internal/member/reports"
	"github.com/concord-kv/concord/internal/member/writepath"
	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/kv"
)

// checkPeerReleases returns an error if another member of the cluster runs a release that is too
// old for this program. It changes no data, so the old program can start again.
//
// Only the first start after an upgrade makes this check. An old member that returns later must not
// keep the others from restarting, and a member that is down must not delay each start.
func (n *Node) checkPeerReleases(ctx context.Context, id memberfile.File) error {
	hasPeers := n.cfg.hasPeers() && id.ClusterID != 0
	if !hasPeers || !n.cfg.hasDoctor() || doctor.LastVersion(n.cfg.Dir) == n.cfg.version() {
		return nil
	}
	n.transport = n.newTransport(memberfile.File{ID: membership.RandomID()}, nil, nil) // for calls only
	defer func() { n.transport = nil }()
	addrs := n.storedPeerAddrs(kv.MemberID(id.ID))
	errs := make([]error, len(addrs))
	var group sync.WaitGroup
	for i, addr := range addrs {
		group.Go(func() {
			if r := n.reportAt(ctx, addr); r != nil && uint64(r.Cluster) == id.ClusterID {
				errs[i] = levels.CheckRelease("at "+addr, r.Version)
			}
		})
	}
	group.Wait()
	if i := slices.IndexFunc(errs, levels.IsEarlierRelease); i >= 0 {
		return errs[i]
	}
	return nil
}

// storedPeerAddrs returns the addresses of the other members that are known without the log.
func (n *Node) storedPeerAddrs(self kv.MemberID) []string {
	addrs := doctor.LastPeerAddrs(n.cfg.Dir).Voters
	for _, m := range n.storedMembers(self) {
		if m.ID != self {
			addrs = append(addrs, m.PeerAddrs...)
		}
	}
	for name, addr := range n.cfg.Peers {
		if name != n.cfg.Name {
			addrs = append(addrs, addr)
		}
	}
	slices.Sort(addrs)
	return slices.Compact(addrs)
}

// checkReleaseAt returns an error if the member at addr, through which this process is about to
// join, runs a release that is too old for this program.
func (n *Node) checkReleaseAt(ctx context.Context, addr string) error {
	var r reports.StatusResponse
	if err := n.callPeer(ctx, addr, reports.StatusRequest{Status: true}, &r); err != nil || r.Status == nil {
		return err
	}
	return levels.CheckRelease("at "+addr, r.Status.Report.Version)
}

// raiseLevel raises the cluster to the level at which this member serves; see [levels.Raiser].
func (n *Node) raiseLevel(ctx context.Context) error {
	r := levels.Raiser{
		Machine: n.machine, Log: n.log, Level: n.cfg.servingLevel(),
		Pause: n.cfg.Heartbeat, Timeout: 2 * peercall.Timeout(n.cfg.ElectionTimeout),
		CatchUp:  func(ctx context.Context) error { return writepath.MapError(n.replica.ReadIndex(ctx)) },
		ReportOf: n.ReportOf,
		Propose: func(ctx context.Context, encode func([]byte) []byte) error {
			_, err := n.path.Propose(ctx, writepath.Options{Except: writepath.Always}, encode)
			return err
		},
	}
	return r.Run(ctx)
}
