package replica

import (
	"fmt"
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/concord-kv/concord/internal/cluster/transport"
	"github.com/concord-kv/concord/internal/storage/wal"
)

// InputKind is the type of an [Input].
type InputKind uint8

// The kinds of an [Input]. The comment of each kind names the fields of the Input that it uses, in addition to Input.Now.
const (
	// InputTick only advances the time. Send it at the time that [Core.NextTick] returns, because the core checks its timers only
	// when an input arrives.
	InputTick InputKind = iota
	// InputMessage: Payload was received from Peer. Do not modify Payload afterwards.
	InputMessage
	// InputPropose: Group contains commands that were proposed on this member. Send this input only
	// if [Core.ReadyForGroup] returns true or Group.RequiredTerm is set.
	InputPropose
	// InputWritten: the log writes up to number Seq are durable. Writes must be reported in order.
	InputWritten
	// InputApplied: Applied is the result of the oldest [Task] whose result was not reported yet.
	InputApplied
	// InputRead requests a read index: the index that this member must apply before it serves a
	// linearizable read. ID identifies the request. IDs must increase, and only one request may be
	// in progress.
	InputRead
	// InputConfChange: Change was requested on this member. ID identifies the request.
	InputConfChange
	// InputTransferLeader: transfer leadership to Peer, or to the voter with the best [Standing]
	// if Peer is 0. There is no response; the state shows the new leader.
	InputTransferLeader
	// InputPeerUp: a connection to Peer is open.
	InputPeerUp
	// InputPeerDown: the connection to Peer was closed.
	InputPeerDown
	// InputTakeSnapshot: take a snapshot now.
	InputTakeSnapshot
	// InputUnreachable: a message to Peer was dropped.
	InputUnreachable
	// InputSnapshotCreated: Snapshot was taken on this member, and is durable and verified. Index
	// is the index of the oldest snapshot on disk. If Snapshot.Index is 0, no snapshot was created.
	InputSnapshotCreated
	// InputSnapshotsRemoved: all snapshots before Index were removed from the disk.
	InputSnapshotsRemoved
	// InputSnapshotSent: the transfer of a snapshot to Peer has ended. OK reports success.
	InputSnapshotSent
	// InputSnapshotReceived: Snapshot was received from the member Peer, and is durable
	// and verified. Payload is its header.
	InputSnapshotReceived
	// InputSetReadLease: OK is the new value of Options.ReadLease. If this member has
	// already promised a leader not to vote, the promise remains valid.
	InputSetReadLease
	// InputAdvanceTime: if this member is the leader, it advances the cluster time to
	// at least Time. Tests use this to reach deadlines.
	InputAdvanceTime
	// InputFault: ID is the [Fault] that the member has found outside of the core.
	InputFault
	// InputDeparture: ID is the [Departure] of this member.
	InputDeparture
	// InputSnapshotFailed follows InputSnapshotCreated if the snapshot could not be stored.
	InputSnapshotFailed
	// InputMemory: Memory is a new measurement.
	InputMemory
	// InputSnapshotRefused: this member has refused a snapshot of the leader, because it exceeds the memory limit. Only the fields
	// Size and Memory of Snapshot are set.
	InputSnapshotRefused
	// InputSnapshotMeasured: Snapshot.Memory is a new measurement of the memory that the existing snapshot at Snapshot.Index needs.
	InputSnapshotMeasured
)

// Input is an event for a [Core]. Kind determines which other fields are used.
type Input struct {
	Kind InputKind
	OK   bool
	// Now is the monotonic time in nanoseconds, including the time in which the
	// computer was suspended. It must not decrease.
	Now int64
	// Wall is the wall-clock time in milliseconds since 1970 for the entries that this member proposes as the leader.
	// It must be 0 unless all members can read entries with this time. Only InputTick uses it.
	Wall     int64
	Peer     uint64
	ID       uint64
	Seq      uint64
	Index    uint64
	Payload  []byte
	Group    *Group
	Change   *ConfChange
	Applied  *Applied
	Memory   *Memory
	Snapshot SnapshotInfo
	// Time is a cluster time in milliseconds.
	Time int64
}

// Output contains the work that a [Core] requests. Messages may be sent before Writes
// are durable: the core holds back messages that depend on a write. The caller owns the
// slices, but must not modify what their elements point to.
type Output struct {
	// Messages contains the messages to send. Keep the order of messages with the same
	// To and Channel. Report a dropped message with InputUnreachable.
	Messages []Message
	// Writes contains the log writes to make durable, in order. Report each durable
	// write with InputWritten.
	Writes []Write
	// Tasks contains the tasks to execute, in order. Report each one with InputApplied.
	Tasks []Task
	// Responses contains the responses to InputPropose, InputRead and InputConfChange.
	Responses []Response
	// Snapshots contains the snapshots to send. Report each one with InputSnapshotSent,
	// also after a failure.
	Snapshots []SnapshotTransfer
	// TruncateBefore, if not 0, is the index of the first entry that the log still
	// needs. Earlier entries can be removed.
	TruncateBefore uint64
	// Rejected contains the invalid messages that the core has ignored.
	Rejected []Rejected
	// AppliedGroups contains groups of commands that the core no longer uses. The
	// caller can reuse their memory.
	AppliedGroups []*Group
	// State is the state after the last input. Publish it before you send Messages.
	State State
}

type (
	// Channel separates messages that must not delay each other.
	Channel = transport.Channel
	// Entry is a log entry as it is stored on disk.
	Entry = wal.Entry
	// HardState is Raft's durable state: term, vote and commit index.
	HardState = wal.State
	// LogPosition is the index and term of an entry.
	LogPosition = wal.Position
	// Batch is a set of changes to the log. It is written completely or not at all.
	Batch = wal.Batch
)

// Message is a message to another member.
type Message struct {
	To      uint64
	Channel Channel
	Payload []byte
}

// Write is a batch of log changes to make durable. Seq is the number of the write, starting at 1.
type Write struct {
	Seq   uint64
	Batch Batch
}

// Task is work for the state machine. Exactly one of Install, Entries and TakeSnapshot is set.
type Task struct {
	// Install describes a snapshot on disk from which the state machine must be
	// restored. If Install.Index is 0, there is no such snapshot.
	Install SnapshotInfo
	// Entries contains the entries to apply. A configuration change is always the last
	// entry; the core then issues no other task until it receives the result of this task.
	Entries []*raftpb.Entry
	// RejectChange means that the last of the Entries is a configuration change that is
	// impossible in the current configuration.
	RejectChange bool
	// TakeSnapshot, if not nil, requests a snapshot of the current state. The snapshot
	// must contain this configuration. Report the task with InputApplied when the state
	// is captured, and with InputSnapshotCreated when the snapshot is on disk.
	TakeSnapshot *raftpb.ConfState
}

// Applied is the result of a [Task].
type Applied struct {
	// Index is the index of the last applied entry, or of the installed snapshot.
	Index uint64
	// Groups contains the sequence number of each applied [Group] that this process has proposed.
	Groups []uint64
	// Changes contains the IDs of the applied configuration changes that this process has proposed.
	Changes []uint64
	// ConfChanged means that the last applied entry is a configuration change, and that
	// the state machine has accepted it.
	ConfChanged bool
}

// ResponseKind is the type of a [Response].
type ResponseKind uint8

const (
	// ResponseGroup: the group of commands whose Seq is ID has failed with the error Err.
	// The Applier returns the results of applied groups.
	ResponseGroup ResponseKind = iota
	// ResponseRead: this member can serve the read request with this ID after it has
	// applied the entry at Index. If Err is not nil, the request has failed.
	ResponseRead
	// ResponseConfChange: the configuration change with this ID failed with Err. The
	// result of an applied change comes from the Applier.
	ResponseConfChange
)

// Response completes a request.
type Response struct {
	Kind  ResponseKind
	ID    uint64
	Index uint64
	Err   error
}

// SnapshotInfo describes a snapshot on disk.
type SnapshotInfo struct {
	Index, Term uint64
	ConfState   *raftpb.ConfState
	// Time is the cluster time of the last entry in the snapshot, in milliseconds.
	Time int64
	// Size is the size of the state in the file, in bytes.
	Size int64
	// Memory is the size of the state in memory, or 0 if that is unknown. With small keys it is several times Size.
	Memory int64
}

// neededMemory returns the best known estimate of the memory that the state needs.
func (s SnapshotInfo) neededMemory() int64 { return max(s.Size, s.Memory) }

// SnapshotTransfer is a request to send the snapshot at Index to another member.
type SnapshotTransfer struct {
	To     uint64
	Index  uint64
	Header []byte
}

// Rejected is an invalid message, with the reason.
type Rejected struct {
	From uint64
	Err  error
}

// State describes the state of this member in the Raft cluster.
type State struct {
	Term, Leader, Commit, Applied uint64
	Role                          Role
	// Complete is the highest applied index up to which all configuration changes are complete. A change is complete when its joint
	// configuration has ended, and a majority of the new voters has stored a commit index that includes the change. From then on, the
	// cluster does not need the previous voters, even after a restart. A removed member never learns that its removal is complete.
	Complete uint64
	// Campaign is the reason why this member last asked for votes, or "".
	Campaign string
	// TermCommitted means that this member is the leader and has committed an entry of
	// its term. A leader must not serve reads before that.
	TermCommitted bool
	// OnlyVoter means that TermCommitted is true and the cluster has no other voter. The field
	// Commit is then a valid read index, for two reasons. No other member can commit entries. Also,
	// this member publishes a new commit index before it applies the committed entries.
	OnlyVoter bool
	// LeaseUntil is when this leader's read lease expires, on the clock of Input.Now; 0
	// means that there is no lease.
	LeaseUntil int64
	// LeaderSince is when this leader applied the first entry of its term, on the clock
	// of Input.Now. It is 0 before that, and on other members.
	LeaderSince int64
	// Leaderless means that no leader has been known for Options.NoLeaderTimeout.
	// Proposals and reads are rejected.
	Leaderless bool
	// DiskStalled means that a log write is taking longer than the election timeout.
	DiskStalled bool
	// SlowWrite is set if this leader has transferred leadership in this term because another voter
	// has a faster disk. It is the duration of the log write that caused the transfer. Otherwise it
	// is 0.
	SlowWrite time.Duration
	// LeadAfter is the time before which the leadership should not be transferred back to this member, because it has recently lost
	// the leadership. It is on the clock of Input.Now, or 0.
	LeadAfter int64
	// Resigned is when this member last stepped down because it was cut off or could not commit, on the clock of Input.Now, or 0.
	Resigned int64
	// Yielded is when this member last began to transfer the leadership because it had a fault or could not reach some voters. It is
	// on the clock of Input.Now, or 0.
	Yielded int64
	// Stuck means that this member has unapplied entries in its log, and has applied none for five election timeouts.
	Stuck bool
	// Failing means that this member has a fault, or cannot exchange large messages with its leader in both directions.
	Failing bool
	// Paused means that this member applies no entries, because it lacks the memory. It is false without a memory limit.
	Paused bool
	// OthersHaveRoom means that a majority of the voters has the memory and disk space for more data, not counting this member. It is
	// false without a memory limit.
	OthersHaveRoom bool
	// NeededPaused is the ID of a voter that has stopped applying entries for lack of memory. It is set only if this leader cannot
	// commit without the voters in that condition, and is 0 otherwise.
	NeededPaused uint64
	// PausedRoom is the size in bytes of the largest state that any paused voter could hold; see [Memory.Room]. A paused voter has
	// stopped applying entries for lack of memory. PausedRoom is 0 if there is no such voter, or if this member is not the leader.
	PausedRoom int64
	// LostIndex is normally 0. If the log of a later leader lacks an entry that this member has committed, LostIndex is the index of that
	// entry.
	LostIndex uint64

	minTime    int64 // greatest cluster time in the log, in milliseconds
	timeOffset int64 // cluster time minus Input.Now on a leader, in nanoseconds
	confState  *raftpb.ConfState
	withRoom   *[]uint64 // the members that have room for more data; a pointer keeps State comparable
}

// ClusterTime returns the cluster time of a leader in milliseconds. now is the current time
// on the clock of Input.Now. The next log entry gets the returned time or a later one.
func (s *State) ClusterTime(now int64) int64 { return max(s.minTime, (now+s.timeOffset)/1e6) }

// HasVote reports whether a member is a voter. In a joint configuration, the previous voters also have a vote.
func (s *State) HasVote(id uint64) bool {
	return slices.Contains(s.confState.GetVoters(), id) || slices.Contains(s.confState.GetVotersOutgoing(), id)
}

// FailedAsLeader reports whether this member's disk is stalled, or whether this member has recently lost the leadership. The member
// must report such a loss itself, because the current leader has no record of it if that leader has just started or runs an older
// version of Concord. now is the current time on the clock of Input.Now.
func (s *State) FailedAsLeader(now int64) bool { return s.DiskStalled || now < s.LeadAfter }

// Role is a member's role in Raft.
type Role uint8

// Raft roles. [Core] never reports the role Learner: it reports a learner as Follower. Only code
// that uses a Core sets the role Learner.
const (
	Follower Role = iota
	PreCandidate
	Candidate
	Leader
	Learner
)

var roleNames = [...]string{"follower", "pre-candidate", "candidate", "leader", "learner"}

// String returns the name of the role.
func (r Role) String() string {
	if int(r) < len(roleNames) {
		return roleNames[r]
	}
	return fmt.Sprintf("Role(%d)", uint8(r))
}

// ChangeKind is the type of a [MemberChange].
type ChangeKind uint8

// Changes of one member.
const (
	AddVoter ChangeKind = iota // also promotes a learner
	AddLearner
	RemoveMember
)

// MemberChange is the change of one member in a [ConfChange].
type MemberChange struct {
	Kind ChangeKind
	ID   uint64
}

// ConfChange changes the Raft configuration. A change of several members uses joint
// consensus. If Members is empty, the configuration remains the same, but Context is
// applied, for example to change an address.
type ConfChange struct {
	Members []MemberChange
	// Context is passed to Machine.ApplyMembers.
	Context []byte
	// Term, if not 0, restricts the change: only this member may propose it, and only while it is
	// the leader of that term. Otherwise, the change fails with ErrNotLeader.
	Term uint64
}
