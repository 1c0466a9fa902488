package member

import (
	"context"
	"path/filepath"
	"slices"
	"time"

	"github.com/concord-kv/concord/internal/member/access"
	"github.com/concord-kv/concord/internal/member/backups"
	"github.com/concord-kv/concord/internal/member/integrity"
	"github.com/concord-kv/concord/internal/member/journaling"
	"github.com/concord-kv/concord/internal/member/levels"
	"github.com/concord-kv/concord/internal/member/lifecycle"
	"github.com/concord-kv/concord/internal/member/membership"
	"github.com/concord-kv/concord/internal/member/peercall"
	"github.com/concord-kv/concord/internal/member/reports"
	"github.com/concord-kv/concord/internal/member/rules"
	"github.com/concord-kv/concord/internal/member/writepath"
	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/kv"
)

func (n *Node) newPath() *writepath.Path {
	return writepath.New(writepath.Host{
		ID: n.id, Done: n.done, Machine: n.machine, WAL: n.wal, Events: n.events, Log: n.log,
		Level: n.cfg.servingLevel(), LevelTimeout: peercall.Timeout(n.cfg.ElectionTimeout),
		Conflict: n.conflictError, OnStop: n.watches.Wake,
		// Access and Reporter need the path, so they do not exist yet.
		Caller: func(ctx context.Context) *kv.Caller { return n.Caller(ctx) },
		Status: func() kv.Status { return n.Status() },
	})
}

func (n *Node) newAccess() *access.Access {
	return access.New(access.Host{
		Machine: n.machine, Events: n.events, Log: n.log, Passwords: n.passwords, ElectionTimeout: n.cfg.ElectionTimeout,
		Path: n.path, Put: n.Put,
		Records: func(ctx context.Context, q kv.HistoryQuery) (kv.HistoryPage, error) {
			return n.journal.Records(ctx, q) // the journal is created later
		},
		CheckAuditBefore: func(ctx context.Context, t time.Time) error { return n.journal.CheckAuditBefore(ctx, t) },
		Overview:         func(ctx context.Context) (kv.Overview, error) { return n.Overview(ctx) },
		Leader:           leader{Node: n},
	})
}

func (n *Node) newReporter(cluster kv.ClusterID) *reports.Reporter {
	return reports.New(reports.Host{
		ID: n.id, Cluster: cluster, Name: n.cfg.Name, Zone: n.cfg.Zone, Dir: n.cfg.Dir, Version: n.cfg.version(), Node: n.cfg.Host.PodNode,
		OperatorManaged: n.cfg.OperatorManaged, ElectionTimeout: n.cfg.ElectionTimeout, Done: n.done,
		Machine: n.machine, Replica: n.replica, Transport: n.transport, WAL: n.wal, Memory: n.memory,
		Events: n.events, Counters: n.counters, Watches: n.watches, Peers: n.peerClient(),
		Authorize: n.Authorize, Path: n.path, Conflict: n.conflictCondition, AddStats: n.addStats, AddReport: n.addReport,
	})
}

func (n *Node) addStats(s *kv.Stats) {
	s.Watches = n.watches.Stats()
	s.Journal = n.journal.Stats()
	s.Backups = n.Backups.Stats()
	s.Access.Checking = n.passwords.Pending()
	s.Findings = n.record.Counts()
	s.SchemaRejections = n.rules.Rejections.Load()
	s.SchemaWarnings = n.rules.Warnings.Load()
	if d, m := n.discovery, &s.Members; d != nil {
		m.Known = int64(len(d.Processes()))
		m.Strangers = int64(len(d.Foreign()))
		m.Problems = int64(len(d.Problems()))
	}
}

func (n *Node) addReport(r *kv.MemberReport) {
	r.KeyIDs = n.Keys.Report()
	r.Backups = n.Backups.Report()
	r.NoValidator = n.cfg.CompileSchema == nil
	n.doctor.AddReport(r)
	if i := slices.IndexFunc(r.Wrong, func(c kv.Condition) bool { return c.Name == "cluster_conflict" }); i >= 0 {
		r.Wrong[i].Reason += n.lastWrites()
	}
	if c := n.addressCondition(); c != nil {
		r.Wrong = append(r.Wrong, *c)
	}
	if c := n.healing.Condition(); c != nil {
		r.Wrong = append(r.Wrong, *c)
	}
	if n.wal.Damaged() || len(n.snapshots.Damaged()) > 0 {
		r.Wrong = append(r.Wrong, kv.Condition{
			Name: "damaged", Minor: true, Reason: "files in its data directory are damaged",
			Next: "do not stop it until it has replaced them from its memory, which needs free disk space",
		})
	}
}

func (n *Node) newMembership() *membership.Membership {
	return membership.New(membership.Host{
		ID: n.id, Zone: n.cfg.Zone, NeverVote: n.cfg.NeverVote, OperatorManaged: n.cfg.OperatorManaged,
		Heartbeat: n.cfg.Heartbeat, ElectionTimeout: n.cfg.ElectionTimeout, Done: n.done, Files: n.cfg.Hooks.Files, Dir: n.cfg.Dir,
		Machine: n.machine, Replica: n.replica, Transport: n.transport, Events: n.events, Log: n.log,
		Access: n.Access, Reports: n.Reporter, Peers: n.peerClient(),
		Path: n.path, ChangeSettings: n.changeSettings, PeerAddr: n.peerAddr,
		AwaitHandover: n.journal.AwaitHandover, AwaitRemoval: n.removal.Await,
	})
}

func (n *Node) newRemoval() *lifecycle.Removal {
	return lifecycle.NewRemoval(lifecycle.RemovalHost{
		ID: n.id, OperatorManaged: n.cfg.OperatorManaged, Discovers: n.cfg.Cluster.Name != "",
		Heartbeat: n.cfg.Heartbeat, ElectionTimeout: n.cfg.ElectionTimeout, Done: n.done,
		Machine: n.machine, Replica: n.replica, Transport: n.transport, Peers: n.peerClient(), UpdateFile: n.updateMemberFile,
	})
}

func (n *Node) newHealing() *lifecycle.Healing {
	return lifecycle.NewHealing(lifecycle.HealingHost{
		ID: n.id, ElectionTimeout: n.cfg.ElectionTimeout, Files: n.cfg.Hooks.Files, Dir: n.absoluteDir(),
		Machine: n.machine, Replica: n.replica, WAL: n.wal, Path: n.path, Transport: n.transport, Peers: n.peerClient(),
		Histories: n.histories, Reports: n.Reporter, Log: n.log, SavedFile: n.savedMemberFile, Ready: n.Ready,
	})
}

func (n *Node) absoluteDir() string {
	if absolute, err := filepath.Abs(n.cfg.Dir); err == nil && n.cfg.Hooks.Files == vfs.OS() {
		return absolute
	}
	return n.cfg.Dir
}

func (n *Node) integrityLoops() (loops []func(context.Context) error, beforeStop func()) {
	dir := n.absoluteDir()
	return integrity.Loops(integrity.Host{
		Files: n.cfg.Hooks.Files, Dir: dir, ElectionTimeout: n.cfg.ElectionTimeout, WAL: n.wal, Snapshots: n.snapshots, Replica: n.replica,
		Log: n.log, Quarantined: n.path.Quarantined,
		SaveIdentity: func() error { return n.updateMemberFile(func(*memberfile.File) {}) },
		OthersServe: func(ctx context.Context) bool {
			o, err := n.Overview(ctx)
			h := o.Health()
			majorityWorks := !h.Unknown && h.Up > h.Voters/2
			return err == nil && o.Leader != n.id && majorityWorks
		},
	})
}

func (n *Node) levelAdmin() *levels.Admin {
	return &levels.Admin{
		Machine: n.machine, Path: n.path, Authorize: n.Authorize, RemoveIfAbsent: n.RemoveIfAbsent,
		ElectionTimeout: n.cfg.ElectionTimeout, ProgramLevel: n.cfg.level(),
	}
}

func (n *Node) newRulesHost() *rules.Host {
	return &rules.Host{
		Machine: n.machine, Log: n.log, Compile: n.cfg.CompileSchema, Path: n.path, Caller: n.Caller, Authorize: n.Authorize, Txn: n.Txn,
	}
}

func (n *Node) newBackupHost() *backups.Host {
	return &backups.Host{
		ID: n.id, Dir: n.cfg.Dir, Machine: n.machine, Replica: n.replica, Log: n.wal, Snapshots: n.snapshots, Events: n.events,
		Authorize: n.CheckRight, Path: n.path, Overview: n.Overview, Hold: &n.logHold,
		IsNewCopy:   n.isNewCopy,
		Recoveries:  n.recoveries,
		DiskReserve: func() int64 { return max(0, n.maxDiskUse()-n.diskUse()) },
	}
}

// recoveries returns the recoveries of the cluster. A member that contacts no other history has
// them only in its data directory.
func (n *Node) recoveries() []memberfile.Recovery {
	saved, err := memberfile.LoadBranches(n.cfg.Hooks.Files, n.cfg.Dir)
	if known := n.histories.Recoveries(); len(known) > 0 || err != nil {
		return known
	}
	return saved.Completed(uint64(n.id), func(id uint64) bool { return n.machine.Removed(kv.MemberID(id)) })
}

// journalHost returns the values and callbacks that the journal needs from n. It can be called
// before n.replica is set.
func (n *Node) journalHost() journaling.Host {
	return journaling.Host{
		TrustsClocks: n.cfg.Hooks.AdvancesTime,
		CheckClock:   func(ctx context.Context) error { return n.Reporter.CheckClock(ctx) },

		ID: n.id, Dir: n.cfg.Dir, Files: n.cfg.Hooks.Files, Limits: n.cfg.Limits, Log: n.log, WAL: n.wal, Done: n.done,
		Path: n.path, Caller: n.Caller, Authorize: n.Authorize, PeerAddrs: n.peerAddrs, CallAddr: n.callPeer,
		CallLimit: n.callLimit, ElectionTimeout: n.cfg.ElectionTimeout,
		Leader: func() kv.MemberID { return kv.MemberID(n.replica.Status().Leader) },
		Failed: func(ctx context.Context, err error) { n.events.Failed(ctx, 0, err) },
		CallMember: func(ctx context.Context, m kv.Member, r journaling.Request) (*journaling.Response, error) {
			return peercall.Member(ctx, n.peerClient(), m, r, func(r *journaling.Response) kv.MemberID { return r.Member })
		},
	}
}

// History returns the access to the journal.
func (n *Node) History() kv.History { return n.journal }
