package kv

import "time"

// StatsReporter is an optional interface of a [Cluster] that returns the statistics of a member.
type StatsReporter interface {
	// Figures returns the statistics of this member. The call reads only local memory.
	Figures() Stats
}

// MemoryReporter is an optional interface of a [StatsReporter]. It is faster than
// [StatsReporter.Figures], for callers that need the memory use often.
type MemoryReporter interface {
	// MemoryUsage returns the value of [Stats.Memory].
	MemoryUsage() MemoryStats
}

// Stats contains the counters of a member since its start, and its current state. The
// counters include the log entries that the member applies again when it starts.
type Stats struct {
	// LeaderChanges is the number of times that the member observed a new leader.
	LeaderChanges uint64
	// BadMessages is the number of invalid messages from other members.
	BadMessages uint64
	// UpTime is the time since the start of the member.
	UpTime time.Duration
	// Name is the name of the member.
	Name string
	// Resident is the resident memory of the process in bytes. It is negative if this is unknown.
	Resident int64

	Proposals ProposalStats
	Log       LogStats
	Apply     ApplyStats
	Snapshots SnapshotStats
	State     StateStats
	Memory    MemoryStats
	Leases    LeaseStats
	Watches   WatchStats
	Access    AuthStats
	Members   MembershipStats
	Backups   BackupStats
	Journal   JournalStats
	// Quotas contains all quotas. They are equal on all members, so a [MemberReport] omits them.
	Quotas []Quota
	// SchemaRejections and SchemaWarnings count the transactions that this member received and that
	// violated a schema: the rejected ones, and those that were accepted with a warning.
	SchemaRejections, SchemaWarnings uint64
	// Peers describes the other members, sorted by ID.
	Peers []PeerStats
	// Findings counts the current problems of this member by [Finding.Kind]. On the leader, it also
	// counts the problems of the whole cluster.
	Findings map[string]int
	// Alarms contains the raised alarms of all members.
	Alarms []Alarm
}

// ProposalStats describes the calls to this member that wait for a majority: their
// number, and the size of their commands in bytes.
type ProposalStats struct{ Waiting, WaitingBytes int64 }

// LogStats describes the log on disk.
type LogStats struct {
	// Entries is the number of written entries. Writes contains the latency of each
	// write to the log. One write can contain several entries.
	Entries uint64
	Writes  DurationHistogram
	// First and Last are the indexes of the first and last retained entry. Size is
	// the size of the log in bytes.
	First, Last Index
	Size        int64
	// Full is true if the disk is full. Stalled is true if a write takes longer than
	// the election timeout.
	Full, Stalled bool
	// DiskFree is the number of bytes by which the data directory can grow. It is
	// negative if this is unknown.
	DiskFree int64
}

// ApplyStats describes how the member applies committed entries.
type ApplyStats struct {
	// Entries is the number of applied entries. Batches contains the time to apply
	// each batch of entries.
	Entries uint64
	Batches DurationHistogram
	// Slow counts the batches of log entries that took longer than [SlowApplyThreshold] to apply.
	Slow uint64
}

// SlowApplyThreshold is the time above which applying a batch of entries counts as
// slow. etcd has the same threshold for a single entry.
const SlowApplyThreshold = 100 * time.Millisecond

// SnapshotStats describes the snapshots that the member has created. Taken contains the
// duration of each, Errors the number of failures, and Bytes the size of the last one.
type SnapshotStats struct {
	Taken  DurationHistogram
	Errors uint64
	Bytes  int64
}

// StateStats contains statistics about the stored keys. Memory sizes are in bytes.
type StateStats struct {
	// Puts is the number of keys that were put, and Deletes is the number of keys that were
	// deleted. They count the requests to all members. Both counters restart at 0 when this member
	// starts or installs a snapshot from another member.
	Puts, Deletes uint64
	// Versions is the number of key versions in memory. It includes current versions, old versions
	// and deletions.
	Versions int64
	// Pinned is the size of old versions that are retained only for reads and watches in progress.
	Pinned int64
	// These fields are parts of [Status.MemoryBytes]. Keys is the memory of the keys. Records is
	// the memory of the key versions, including their values. Tree, Hash and Index are the memory
	// of the ordered key index, the hash index of keys, and the revision index.
	Keys, Records, Tree, Hash, Index int64
}

// MemoryStats describes the memory limit of the process in bytes.
type MemoryStats struct {
	// Limit is the memory limit, or 0 if there is none. Used is the memory that counts
	// towards the limit.
	Limit, Used int64
	// Full is true if the memory limit is reached.
	Full bool
}

// LeaseStats contains the numbers of existing leases, of keys that are attached to a
// lease, and of keys with a TTL of their own.
type LeaseStats struct{ Live, Attached, TTLs int64 }

// WatchStats describes the watches of this member.
type WatchStats struct {
	// Open is the number of watches. Behind is the number of watches that have not
	// yet delivered all changes.
	Open, Behind int64
	// Lag is the number of revisions that the slowest watch has not processed yet.
	Lag int64
}

// AuthStats describes authentication.
type AuthStats struct {
	// Enabled is true if authentication is enabled.
	Enabled bool
	// Users and Roles are the numbers of existing users and roles. Checking is the
	// number of passwords that wait to be checked.
	Users, Roles, Checking int64
	// ExpiringTokens is the number of access tokens that expire soon: within 14 days, and within a
	// tenth of their lifetime.
	ExpiringTokens int64
}

// MembershipStats describes the cluster as this member observes it.
type MembershipStats struct {
	// Voters and Learners are the numbers of members with and without a vote. Reached is
	// the number of voters to which this member is connected, including itself.
	Voters, Learners, Reached int64
	// Zones counts the zones that have a voter, or a learner that may be promoted. It is 0 if no
	// member has a zone.
	//
	// CriticalZones counts the zones whose loss would leave the connected voters without a
	// majority.
	Zones, CriticalZones int64
	// Tolerance is the number of voters that can still fail before the cluster loses its majority.
	// It is -1 unless this member is a leader with a majority.
	Tolerance int64
	// Known is the number of Concord processes that peer discovery has found for this cluster.
	// Strangers is the number of discovered processes that belong to other clusters. Problems is
	// the number of discovery methods that currently fail.
	Known, Strangers, Problems int64
}

// PeerStats describes the connection to another member.
type PeerStats struct {
	Member MemberID
	// Name can be empty.
	Name      string
	Connected bool
	// RoundTrips contains the round-trip times of pings.
	RoundTrips DurationHistogram
	// Sent and Received are numbers of bytes without the overhead of TLS. Queued is
	// the number of bytes that wait to be sent.
	Sent, Received uint64
	Queued         int64
	// Dropped is the number of discarded messages. Urgent is the number of heartbeats,
	// votes and similar messages among them.
	Dropped, Urgent uint64
	// Silent is the time since the last message from the other member, or since the
	// start of this member if there was none.
	Silent time.Duration
	// Lag is the number of committed entries that the other member has not
	// acknowledged. It is -1 if this member is not the leader.
	Lag int64
}

// ServerStatsSink is an optional interface of a [Cluster]. A member's API server uses it to share
// its statistics with the other members.
type ServerStatsSink interface {
	// TellServed sets the function that returns the statistics of the server. The
	// function must be safe for concurrent use.
	TellServed(source func() ServerStats)
}

// ServerStats contains the counters of a server since its start, and its current connections.
type ServerStats struct {
	// Connections is the number of open client connections.
	Connections int64
	// Under is the number of calls and streams in progress.
	Under int64
	// ReservedBytes is the memory that is reserved for requests and responses in progress. This
	// memory does not count when the member decides whether to reject writes.
	ReservedBytes int64
	// Reads describes the calls that read keys. Writes describes puts, deletes and
	// transactions. Other calls are not counted.
	Reads, Writes CallStats
}

// CallStats contains the number of finished calls, the number of failed ones, and their durations.
type CallStats struct {
	Failed uint64
	Took   DurationHistogram
}
