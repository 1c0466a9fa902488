package concord

import "time"

// Settings apply to the whole cluster. They are replicated. The defaults are the values of a new
// cluster; see [Node.ChangeSettings].
type Settings struct {
	// LeaderReads allows the leader to serve reads with the consistency level [kv.Leader] without
	// contacting a majority, while it holds a leader lease. These reads are linearizable if the
	// clock rates of the members differ by less than one eighth. Default: off.
	LeaderReads bool
	// Retention is how long old revisions are retained, for reads at old revisions
	// and for watches that resume. Default: 10 minutes.
	Retention time.Duration
	// HistoryBytes limits the total size of the retained old revisions; default 256 MiB. If the
	// current data is larger than HistoryBytes, its size is the limit instead.
	HistoryBytes int64
	// Autopilot allows the leader to manage members: it promotes learners and
	// replaces dead members. Default: on. It has no effect with [OperatorManaged].
	Autopilot bool
	// Voters is the number of voters that autopilot maintains; it must be odd. The default, 0,
	// derives it from the cluster's initial size: 3 for up to 4 members, 5 for 5 or 6, 7 for 7 or
	// 8, and so on.
	Voters int
	// DeadAfter is how long a member must be unreachable before autopilot may replace it. The
	// value must be in whole milliseconds and at least 1s. 0 means the default, 5 minutes.
	DeadAfter time.Duration
	// RemoveAfter is how long a learner must be unreachable before autopilot removes it, at least
	// 1s. 0 means the default, 72 hours.
	RemoveAfter time.Duration
	// LeaderZone is the [Zone] to which autopilot transfers the leadership.
	LeaderZone string
}

// Compaction defines how many old revisions this member retains while it is the leader, as
// the auto-compaction options of etcd do. The zero value retains all revisions.
type Compaction struct {
	// Age is how long old revisions are retained. A compaction can be late by a tenth of Age,
	// plus 3 s.
	Age time.Duration
	// Revisions is the number of latest revisions that are retained, if Age is 0.
	// Compaction runs every five minutes.
	Revisions int64
}
