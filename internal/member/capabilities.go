package member

import (
	"github.com/concord-kv/concord/internal/keys/wiring"
	"github.com/concord-kv/concord/internal/member/readers"
	"github.com/concord-kv/concord/kv"
)

// Capabilities returns the interfaces that a member supports in addition to [kv.Store] and
// [kv.Cluster].
func (n *Node) Capabilities() kv.Capabilities {
	return kv.Capabilities{
		Owner: n,

		Auth:              n,
		AccessTokens:      n,
		CallerPermissions: n.CallerPermissions,
		TokenLimits:       func(mark uint64) (kv.TokenLimits, bool) { return n.machine.AuthTables().TokenLimits(mark) },
		RotateKeys:        n.Keys.Rotate,

		CallbackWatcher: n,
		KeepAliveMany:   n.keepAliveMany,
		Quotas:          n.rules,
		Schemas:         n.rules,
		History:         n.History(),
		RevisionAt:      n.timeline.revisionAt,

		ClusterAdmin:       n,
		Autopilot:          n,
		ReadSettings:       n,
		Alarms:             n,
		Level:              n.levelAdmin(),
		DemoteMember:       n.DemoteMember,
		AwaitMemberChanges: n.AwaitChanges,

		Backup:          n.Backup,
		BackupScheduler: n.Backups,
		Image:           n.Image,

		Identity:       n.Identity,
		PeerScheme:     n.PeerScheme,
		Health:         n,
		Stats:          n,
		ServerStats:    n,
		Callers:        n,
		Observe:        n.Listen,
		ReportLimit:    n.TellLimit,
		ReportCallers:  n.ReportCallers,
		ReportSettings: n.ReportSettings,
	}
}

// Wiring returns the interfaces through which a server uses this member. Package [wiring] describes
// how to add one.
func (n *Node) Wiring() wiring.Member {
	reports := &readers.Host{Store: n, Machine: n.machine, Caller: n.Caller}
	return wiring.Member{Capabilities: n.Capabilities(), Access: n.Access, Readers: reports, Doctor: n.doctor}
}
