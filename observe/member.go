package observe

import "time"

// ApplyKind is the type of an [Apply] event.
type ApplyKind uint8

// The kinds of [Apply].
const (
	Applied ApplyKind = iota + 1
	// UnknownCommand: the entry contains a command that this version of the program does not
	// support. The member stops.
	UnknownCommand
)

var applyNames = [...]string{"", "operation.apply", "operation.unknown_command"}

// Apply is the event that a log entry was applied. An entry contains the commands of all calls that
// arrived at about the same time.
type Apply struct {
	Kind  ApplyKind
	Index uint64
	Term  uint64
	// Commands is the number of commands in the entry. Operation is the type of all commands,
	// as in "put", or "batch" if the types differ. Both are unset for entries without
	// commands, such as a change of the members.
	Commands  int
	Operation string
	Bytes     int64
	Duration  time.Duration
	// Replayed is true if the entry was already in the log when the member started.
	Replayed bool
}

func (e Apply) Name() string { return nameOf(applyNames[:], e.Kind) }

const proposalName = "operation.replicated"

// Proposal is an event with the timing of a traced write; see [Trace]. Each member reports it after
// applying the write.
type Proposal struct {
	Trace Trace
	// Member is the ID of the member that reports the event. Role is its Raft role, as in [State].
	Member uint64
	Role   string
	// Index and Term identify the log entry that contains the write.
	Index, Term uint64
	// Start is the time at which the leader created the entry, or at which this member
	// received it. Phases are relative to Start. Phases.Queued and Phases.Answered are 0.
	Start  time.Time
	Phases Phases
}

func (e Proposal) Name() string { return proposalName }

const stateName = "state.change"

// State is the Raft state of a member after a change.
type State struct {
	// Role is "follower", "pre-candidate", "candidate", "leader", "learner" or "recovering". After
	// a start, a member has the role "recovering" until it has applied its existing log. The field
	// Before is the previous role; it is empty at the start.
	Role, Before string
	Member, Term uint64
	// Leader is 0 if no leader is known.
	Leader uint64
	// Leaderless is true if there has been no leader for so long that the member rejects
	// calls. Stalled is true if a log write takes longer than the election timeout.
	Leaderless, Stalled bool
}

func (e State) Name() string { return stateName }

// SnapshotKind is the type of a [Snapshot] event.
type SnapshotKind uint8

// The kinds of [Snapshot].
const (
	SnapshotCreated SnapshotKind = iota + 1
	// SnapshotInstalled: the member replaced its state by a snapshot from another member.
	SnapshotInstalled
	// SnapshotSent: another member has received the snapshot.
	SnapshotSent
	// SnapshotFailed: the member could not create a snapshot. It will try again.
	SnapshotFailed
)

var snapshotNames = [...]string{"", "snapshot.created", "snapshot.installed", "snapshot.sent", "snapshot.failed"}

// Snapshot is the event that a snapshot was created, installed or sent.
type Snapshot struct {
	Kind          SnapshotKind
	Member, Index uint64
	// Peer is the member that received the snapshot.
	Peer     uint64
	Bytes    int64
	Duration time.Duration
	// Err is the reason of a failure.
	Err error
}

func (e Snapshot) Name() string { return nameOf(snapshotNames[:], e.Kind) }

// StatusInterval is the time between two [Status] events.
const StatusInterval = 10 * time.Second

const statusName = "cluster.status"

// Status is the regular status of a member.
type Status struct {
	Member, Leader, Term uint64
	Role                 string
	Members              int
	Commit, Applied      uint64
	Revision, Compacted  int64
	Keys                 int64
	// Bytes is the size of the data with its old revisions. Resident is the memory of the process
	// that is in RAM.
	Bytes, Resident int64
	// DiskFree is the free space of the file system of the data directory, or -1 if it is unknown.
	DiskFree int64
	Leases   int
	Watches  int
}

func (e Status) Name() string { return statusName }

// DiskKind is the type of a [Disk] event.
type DiskKind uint8

// The kinds of [Disk].
const (
	DiskWritten DiskKind = iota + 1
	// DiskStalled: a log write takes longer than the election timeout.
	DiskStalled
	// DiskRecovered: the slow log write has finished, or the disk has free space again.
	DiskRecovered
	// DiskFull: the disk is full, and the member rejects puts.
	DiskFull
)

var diskNames = [...]string{"", "disk.write", "disk.stalled", "disk.recovered", "disk.full"}

// Disk is the event of a durable write to the log, or of a problem with the disk.
type Disk struct {
	Kind    DiskKind
	Entries int
	// Bytes is the size of the entries, without headers and padding of the log.
	Bytes int64
	// Duration is the time of the write, including the fsync at its end. Sync is the
	// time of the fsync, or 0 if it is unknown.
	Duration, Sync time.Duration
}

func (e Disk) Name() string { return nameOf(diskNames[:], e.Kind) }

// TransportKind is the type of a [Transport] event.
type TransportKind uint8

// The kinds of [Transport].
const (
	Connected TransportKind = iota + 1
	Disconnected
	// RoundTrip: the other member answered a ping.
	RoundTrip
	// Dropped: messages were dropped because the queue was full or there was no connection.
	// This event occurs at most once per second for each member.
	Dropped
)

var transportNames = [...]string{"", "transport.connected", "transport.disconnected", "transport.round_trip", "transport.dropped"}

// Transport is an event of the connection between this member and another one.
type Transport struct {
	Kind TransportKind
	Peer uint64
	// RoundTrip is the round-trip time of the last ping.
	RoundTrip time.Duration
	// Queued is the number of bytes in the send queue. Drops is the number of messages that
	// were dropped since the last event of the type Dropped.
	Queued int64
	Drops  uint64
}

func (e Transport) Name() string { return nameOf(transportNames[:], e.Kind) }

// MembershipKind is the type of a [Membership] event.
type MembershipKind uint8

// The kinds of [Membership].
const (
	MemberAdded MembershipKind = iota + 1
	MemberPromoted
	MemberRemoved
	MemberUpdated
	MemberDemoted
)

var membershipNames = [...]string{"", "member.added", "member.promoted", "member.removed", "member.updated", "member.demoted"}

// Membership is an applied change of the members.
type Membership struct {
	Kind    MembershipKind
	Member  uint64
	Index   uint64
	Members int // number of members after the change
	Learner bool
}

func (e Membership) Name() string { return nameOf(membershipNames[:], e.Kind) }
