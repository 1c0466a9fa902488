package member

import (
	"github.com/concord-kv/concord/internal/keys/wiring"
	"github.com/concord-kv/concord/internal/member/readers"
	"github.com/concord-kv/concord/kv"
)

// Capabilities returns the interfaces that a member supports in addition to [kv.Store] and [kv.Cluster].
func (n *Node) Capabilities() kv.Capabilities {
	return kv.Capabilities{
		Owner: n, Auth: n, AccessTokens: n, CallbackWatcher: n, KeepAliveMany: n.keepAliveMany,
		ClusterAdmin: n, Autopilot: n, ReadSettings: n, Alarms: n, Quotas: n.rules, Schemas: n.rules,
		Callers: n, ReportCallers: n.ReportCallers,
		TokenLimits: func(mark uint64) (kv.TokenLimits, bool) { return n.machine.AuthTables().TokenLimits(mark) },
		Health:      n, Stats: n, ServerStats: n, Observe: n.Listen, ReportLimit: n.TellLimit,
		Identity: n.Identity, PeerScheme: n.PeerScheme, Backup: n.Backup, Image: n.Image,
		BackupScheduler: n.Backups, ReportSettings: n.ReportSettings,
		CallerPermissions: n.CallerPermissions,
		RevisionAt:        n.timeline.revisionAt, MemberLevel: n.machine.LowestMemberLevel, History: n.History(),
		Level: n.levelAdmin(), DemoteMember: n.DemoteMember, AwaitMemberChanges: n.AwaitChanges, RotateKeys: n.Keys.Rotate,
	}
}

// Wiring returns all functions that a server can use.
func (n *Node) Wiring() wiring.Member {
	reports := &readers.Host{Store: n, Machine: n.machine, Caller: n.Caller}
	return wiring.Member{Capabilities: n.Capabilities(), Access: n.Access, Readers: reports, Doctor: n.doctor}
}
