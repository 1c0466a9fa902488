package kv

import (
	"context"
	"iter"
	"time"
)

// ClusterAdmin is an optional interface of a [Cluster]. It describes the state of all
// members, and removes this member from the cluster.
type ClusterAdmin interface {
	// Overview requests a report from all members in parallel and waits about one election timeout.
	// It needs no majority, and the result also contains the members that did not respond. It
	// returns an error only if the caller lacks the permission or ctx is canceled.
	Overview(ctx context.Context) (Overview, error)
	// Follow yields the members and the leader, as this member observes them: first the
	// current state, then each change. A slow reader can miss states, but receives the
	// latest one. The sequence ends when ctx is canceled or the member stops.
	Follow(ctx context.Context) iter.Seq[MembershipView]
	// Leave removes this member from the cluster and stops it. First, a learner replaces this
	// member as a voter, and this member hands over the leadership. After a temporary failure,
	// Leave retries until ctx ends, or for 30 election timeouts if ctx has no deadline. Leave
	// returns an error if the other members would lose their majority, see [Overview.MayRemove]. It
	// succeeds when a majority of the other voters has stored the removal. After an error that
	// matches [ErrUnavailable], the other voters may still need the vote of this member to form a
	// majority. In that case, keep the member open, or open it again.
	Leave(ctx context.Context) error
}

// MembershipView contains the members and the leader of a cluster, as one member knows them.
type MembershipView struct {
	// Leader is 0 if the member knows no leader.
	Leader MemberID
	Term   Term
	// Role is the Raft role of the member that returned this MembershipView.
	Role Role
	// Members are sorted by ID.
	Members []Member
}

// AutopilotAdmin is an optional interface of a [Cluster] with an autopilot.
type AutopilotAdmin interface {
	// Autopilot returns the settings and the status of the autopilot. The status is
	// empty if there is no leader.
	Autopilot(ctx context.Context) (AutopilotStatus, error)
	// SetAutopilot replaces the settings. It returns an error with the code
	// [InvalidArgument] if they are invalid.
	SetAutopilot(ctx context.Context, a Autopilot) error
}

// Autopilot contains the replicated settings of the autopilot.
type Autopilot struct {
	// Enabled allows the leader to promote, replace and remove members automatically.
	Enabled bool
	// Voters is the wanted number of voters. It is odd.
	Voters int
	// DeadAfter is the time without contact after which the leader replaces a member.
	DeadAfter time.Duration
	// RemoveAfter is how long a learner must be unreachable before the leader removes it; 0 means
	// 72 hours. The leader always waits at least DeadAfter.
	RemoveAfter time.Duration
	// LeaderZone is the zone to which the leader transfers the leadership, or empty.
	LeaderZone string
}

// AutopilotStatus contains the settings of the autopilot and the next change that it plans.
type AutopilotStatus struct {
	Autopilot
	// Leader is the ID of the Raft leader, which runs the autopilot. Without a leader, the ID is 0
	// and the field Judgement is empty.
	Leader MemberID
	// Judgement describes the next change by the autopilot and its reason, or why a
	// change is not possible. It is empty if no change is necessary.
	Judgement []string
}

// ReadSettings gets and sets the [ReadRules]. A [Cluster] may implement this interface, but need
// not.
type ReadSettings interface {
	ReadRules(ctx context.Context) (ReadRules, error)
	// ChangeReadRules applies the non-nil fields of c. An invalid value fails with the code
	// [InvalidArgument]. The retention of old revisions cannot be changed if a startup option of
	// the members sets it. Such a change fails with the code [FailedPrecondition].
	ChangeReadRules(ctx context.Context, c ReadChange) error
}

// ReadRules contains the replicated settings for reads.
type ReadRules struct {
	// LeaderReads allows reads at the level [Leader]. If it is false, the store serves
	// them as [Strong].
	LeaderReads bool
	// History is how long old revisions remain available to reads and watches. 0 retains almost
	// none, and [MaxTTL] retains all. The setting does not affect the recorded history of changes
	// on disk; see [History].
	History time.Duration
	// HistoryBytes limits the memory for old revisions. The effective limit is the greater of
	// HistoryBytes and the total size of the current keys.
	HistoryBytes int64
}

// ReadChange is a change of [ReadRules]. Nil fields change nothing.
type ReadChange struct {
	LeaderReads  *bool
	History      *time.Duration
	HistoryBytes *int64
}

// AlarmAdmin is an optional interface of a [Cluster] that manages alarms and prepares
// downgrades. Both are part of the replicated state. The methods Alarms and Downgrade
// read the local state of this member.
type AlarmAdmin interface {
	// Alarms returns the raised alarms, sorted by type and member.
	Alarms() []Alarm
	// SetAlarm raises (true) or clears (false) an alarm, and reports whether this has changed
	// anything. A request for [AlarmAny] changes nothing.
	SetAlarm(ctx context.Context, a Alarm, raised bool) (changed bool, err error)
	// Downgrade returns the target version of the downgrade, x.y.z, or an empty
	// string if none is in progress.
	Downgrade() string
	// SetDowngrade sets the target version of a downgrade. An empty version cancels it.
	SetDowngrade(ctx context.Context, version string) error
}

// AlarmType is the type of an [Alarm]. The numbers are those of etcd.
type AlarmType int32

// Alarm types. In a request, AlarmAny selects the alarms of all types.
const (
	AlarmAny AlarmType = iota
	// AlarmNoSpace: requests that add keys or leases are rejected.
	AlarmNoSpace
	// AlarmCorrupt: requests that write keys or leases are rejected. If the alarm names no member,
	// it means that no majority has the same data, and reads are rejected too.
	AlarmCorrupt
	// AlarmDataMismatch: the data of a member differs from the data of a majority, so
	// the member does not serve requests. The other members continue to serve. Clients
	// of etcd receive this alarm as AlarmCorrupt.
	AlarmDataMismatch
)

// String returns the name as etcd prints it.
func (t AlarmType) String() string {
	names := [...]string{"NONE", "NOSPACE", "CORRUPT", "DIVERGENT"}
	if t >= 0 && int(t) < len(names) {
		return names[t]
	}
	return "UNKNOWN"
}

// Alarm is an active alarm of one member.
type Alarm struct {
	Member MemberID
	Type   AlarmType
}

// HealthReporter is an optional interface of a [Cluster] that reports problems of this member.
type HealthReporter interface {
	// Conditions returns the health conditions of this member, without a request to
	// other members. The result always contains the same names in the same order.
	Conditions() []Condition
}

// Condition is the result of one check of whether a member can serve requests.
type Condition struct {
	// Name identifies the condition, as in "caught_up". It never changes.
	Name string
	// Reason describes why the condition is not met. It is empty if the condition is met.
	Reason string
	// Next is advice for the operator. It is empty if nothing is necessary.
	Next string
	// Minor is true for a problem that does not prevent linearizable reads.
	Minor bool
}
