package member

import (
	"context"

	"github.com/concord-kv/concord/internal/member/levels"
	"github.com/concord-kv/concord/kv"
)

// Capabilities returns the interfaces that a member supports in addition to [kv.Store] and [kv.Cluster].
func (n *Node) Capabilities() kv.Capabilities {
	return kv.Capabilities{
		Owner: n, Auth: n, AccessTokens: n, CallbackWatcher: n, KeepAliveMany: n.keepAliveMany,
		ClusterAdmin: n, Autopilot: n, ReadSettings: n, Alarms: n, Quotas: n.rules, Schemas: n.rules,
		Callers: callerAdmin{n}, ReportCallers: func(source func() []kv.CallerUsage) { n.serverCallers.Store(&source) },
		TokenLimits: func(mark uint64) (kv.TokenLimits, bool) { return n.machine.AuthTables().TokenLimits(mark) },
		Health:      n, Stats: n, ServerStats: n, Observe: n.Listen, ReportLimit: n.TellLimit,
		Identity: n.Identity, PeerScheme: n.PeerScheme, Backup: n.Backup, Image: n.Image,
		BackupScheduler: n.Backups, ReportSettings: func(s map[string]string) { n.equalSettings.Store(&s) },
		CallerPermissions: n.callerPermissions,
		RevisionAt:        n.timeline.revisionAt, MemberLevel: n.machine.LowestMemberLevel, History: n.History(),
		Level: levelAdmin(n), DemoteMember: placement{n}.demote, RotateKeys: n.Keys.Rotate,
	}
}

func levelAdmin(n *Node) *levels.Admin {
	return &levels.Admin{
		Machine: n.machine, Barrier: n.barrier, Authorize: n.Authorize, RemoveIfAbsent: placement{n}.removeIfAbsent,
		Propose: func(ctx context.Context, encode func([]byte) []byte) (kv.Header, error) {
			return n.proposeHeader(ctx, nil, encode)
		},
	}
}
