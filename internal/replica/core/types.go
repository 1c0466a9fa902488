package core

import (
	"fmt"
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/concord-kv/concord/internal/cluster/channel"
	"github.com/concord-kv/concord/internal/storage/raftlog"
)

// InputKind is the type of an [Input].
type InputKind uint8

// The kinds of an [Input]. The comment of each kind names the fields of the Input that it uses, in
// addition to Input.Now.
const (
	// InputTick only advances the time. A [Core] checks its timers only when it receives an input,
	// so send InputTick at the time that [Core.NextTick] returns.
	InputTick InputKind = iota
	// InputMessage: Payload was received from Peer. Do not modify Payload afterwards.
	InputMessage
	// InputPropose submits the commands in Input.Group, which were proposed on this member. Send
	// this input only if [Core.ReadyForGroup] returns true, or if Input.Group.RequiredTerm is set.
	InputPropose
	// InputWritten: the log writes up to number Seq are durable. Writes must be reported in order.
	InputWritten
	// InputApplied reports that a [Task] has finished. Input.Applied is its result. Tasks must be
	// reported in order.
	InputApplied
	// InputRead requests a read index: the index that this member must apply before it serves a
	// linearizable read. ID identifies the request, and Count is the number of reads that share it;
	// see [Core.MinReads]. IDs must increase. The responses have the order of the requests.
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
	// InputSnapshotCreated reports that this member has taken the snapshot Input.Snapshot, which is
	// durable and verified. If Input.Snapshot.Index is 0, no snapshot was created. Input.Index is
	// the index of the oldest snapshot on disk.
	InputSnapshotCreated
	// InputSnapshotsRemoved: all snapshots before Index were removed from the disk.
	InputSnapshotsRemoved
	// InputSnapshotSent: the transfer of a snapshot to Peer has ended. OK reports success.
	InputSnapshotSent
	// InputSnapshotReceived: a snapshot has arrived from the member Input.Peer, and is durable and
	// verified. Input.Snapshot describes the snapshot, and Input.Payload contains the snapshot's
	// header.
	InputSnapshotReceived
	// InputSetReadLease sets Options.ReadLease to the value of Input.OK. A read lease that this
	// member has already granted stays valid: the member keeps its promise not to vote.
	InputSetReadLease
	// InputAdvanceTime moves the leader's cluster time forward to Input.Time. Tests use it to make
	// deadlines expire.
	InputAdvanceTime
	// InputFault reports a fault of this member that the Raft code cannot detect itself, such as a
	// full disk. Input.ID contains the [detector.Fault].
	InputFault
	// InputDeparture announces whether this member is about to shut down or leave the cluster.
	// Input.ID contains the [detector.Departure].
	InputDeparture
	// InputSnapshotFailed follows InputSnapshotCreated if the snapshot could not be stored.
	InputSnapshotFailed
	// InputMemory: Memory is a new measurement.
	InputMemory
	// InputSnapshotRefused: this member has refused a snapshot of the leader, because it exceeds
	// the memory limit. Only the fields Size and Memory of Snapshot are set.
	InputSnapshotRefused
	// InputSnapshotMeasured updates how much memory is needed to load an existing snapshot.
	// Snapshot.Index identifies the snapshot, and Snapshot.Memory is the new measurement.
	InputSnapshotMeasured
)

// Input is an event for a [Core]. Kind determines which other fields are used.
type Input struct {
	Kind InputKind
	OK   bool
	// Now is the monotonic time in nanoseconds, including the time in which the
	// computer was suspended. It must not decrease.
	Now int64
	// Wall is the wall-clock time in Unix milliseconds; only InputTick uses it. A leader stores it
	// in new log entries. It must be 0 unless all members can decode entries that contain a
	// wall-clock time.
	Wall     int64
	Peer     uint64
	ID       uint64
	Seq      uint64
	Index    uint64
	Count    int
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
	// Tasks contains work for the state machine, such as entries to apply. Execute the tasks in
	// order, and report each finished task with InputApplied.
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
	// AppliedGroups contains the batches of proposed commands that [Core] no longer uses. The
	// caller can reuse their memory.
	AppliedGroups []*Group
	// State is the state after the last input. Publish it before you send Messages.
	State State
}

// Message is a message to another member.
type Message struct {
	To      uint64
	Channel channel.Kind
	Payload []byte
}

// Write is a batch of log changes to make durable. Seq is the number of the write, starting at 1.
type Write struct {
	Seq   uint64
	Batch raftlog.Batch
}

// Task is work for the state machine. Exactly one of Install, Entries and TakeSnapshot is set.
type Task struct {
	// Install describes a snapshot on disk from which the state machine must be
	// restored. If Install.Index is 0, there is no such snapshot.
	Install SnapshotInfo
	// Entries contains the log entries to apply. Only the last one can be a configuration change.
	// After such a change, [Core] waits for the result before it issues the next task.
	Entries []*raftpb.Entry
	// RejectChange is true if the last element of Entries is a membership change that must be
	// rejected, because it is invalid in the current Raft configuration.
	RejectChange bool
	// TakeSnapshot, if not nil, requests a snapshot of the current state. Its value is the Raft
	// configuration to store in the snapshot. Send InputApplied once the state is captured, and
	// InputSnapshotCreated once the snapshot is on disk.
	TakeSnapshot *raftpb.ConfState
}

// Applied is the result of a [Task].
type Applied struct {
	// Index is the index of the last applied entry, or of the installed snapshot.
	Index uint64
	// Groups lists the sequence numbers of the applied groups. It includes only groups that this
	// process has proposed.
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
	// ResponseGroup reports that a group of commands has failed. Response.ID is the sequence number
	// of the group, and Response.Err is the error. The results of applied groups come from the
	// Applier instead.
	ResponseGroup ResponseKind = iota
	// ResponseRead: this member can serve the read request with this ID after it has
	// applied the entry at Index. If Err is not nil, the request has failed.
	ResponseRead
	// ResponseConfChange: the configuration change Response.ID has failed with Response.Err. A
	// change that was applied gets no such response; the [Applier] reports its result.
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
	// Time is the timestamp of the last entry in the snapshot, in milliseconds of cluster time.
	Time int64
	// Size is the size in bytes of the state machine's data in the snapshot file.
	Size int64
	// Memory is the size of the state in memory, or 0 if that is unknown. With small keys it is
	// several times Size.
	Memory int64
}

// NeededMemory estimates how many bytes of memory a member needs to load the snapshot.
func (s SnapshotInfo) NeededMemory() int64 { return max(s.Size, s.Memory) }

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
	// Complete is the applied index up to which all membership changes are complete. The old voters
	// are then no longer needed, even after a restart. A change is complete when:
	//
	//   - the joint configuration has ended, and
	//   - a majority of the new voters has recorded on disk that the change is committed.
	//
	// A removed member never sees its own removal as complete.
	Complete uint64
	// Campaign is the reason why this member last asked for votes, or "".
	Campaign string
	// TermCommitted means that this member is the leader and has committed an entry of
	// its term. A leader must not serve reads before that.
	TermCommitted bool
	// OnlyVoter means that this leader is the only voter, and has committed an entry of its term.
	// Reads can then use State.Commit as their read index. This relies on State.Commit being
	// published before the entries are applied.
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
	// LeadAfter is set after this member has lost the leadership. It is the earliest time at which
	// the leadership should be transferred back. It uses the same clock as Input.Now; 0 means no
	// restriction.
	LeadAfter int64
	// Resigned is the time at which this member last gave up the leadership because it was isolated
	// or could not commit. It uses the same clock as Input.Now; 0 means never.
	Resigned int64
	// Yielded is when this member last began to give up the leadership because of a local fault or
	// unreachable voters. It uses the clock of Input.Now; 0 means never.
	Yielded int64
	// Renewed is when this member last ended its term because too many processes had forwarded
	// commands in it. It uses the clock of Input.Now; 0 means never.
	Renewed int64
	// Stuck means that this member has unapplied entries in its log, and has applied none for five
	// election timeouts.
	Stuck bool
	// Failing means that this member has a [detector.Fault], or that large messages to or from the
	// leader do not arrive.
	Failing bool
	// LeftBehind means that this follower hears its leader, but has received none of the leader's
	// new commits for several election timeouts. Their link may lose large messages, or the
	// follower may wait for a snapshot.
	LeftBehind bool
	// Paused means that this member accepts and applies no entries, because it lacks the memory. It
	// is false without a memory limit.
	Paused bool
	// OthersHaveRoom means that enough other voters have free memory and disk space to form a
	// majority without this member. It is always false if no memory limit is set.
	OthersHaveRoom bool
	// PausedRoom is the highest soft memory limit ([Memory.Room]) among the voters that are paused
	// for lack of memory, in bytes, or 0 if there are none. Only the leader sets it.
	PausedRoom int64
	// LostIndex is the index of an entry that this member has committed, but that a later leader
	// does not have. Normally there is no such entry, and LostIndex is 0.
	LostIndex uint64

	minTime    int64 // greatest cluster time in the log, in milliseconds
	timeOffset int64 // cluster time minus Input.Now on a leader, in nanoseconds
	confState  *raftpb.ConfState
	withRoom   *[]uint64 // the members that have room for more data; a pointer keeps State comparable
}

// ClusterTime returns the timestamp, in milliseconds, that this leader would give a new log entry.
// Later entries never get a lower one. Pass the current time on the clock of Input.Now.
func (s *State) ClusterTime(now int64) int64 { return max(s.minTime, (now+s.timeOffset)/1e6) }

// ConfState returns the Raft configuration, which the caller must not modify. Each new
// configuration has a new pointer.
func (s *State) ConfState() *raftpb.ConfState { return s.confState }

// HasVote reports whether a member is a voter. In a joint configuration, the previous voters also
// have a vote.
func (s *State) HasVote(id uint64) bool {
	return slices.Contains(s.confState.GetVoters(), id) || slices.Contains(s.confState.GetVotersOutgoing(), id)
}

// FailedAsLeader reports whether this member has a stalled disk or has recently lost the
// leadership. Pass the current time on the clock of Input.Now.
//
// Each member tracks its own failures. The leader may not know of them if it has restarted.
func (s *State) FailedAsLeader(now int64) bool { return s.DiskStalled || now < s.LeadAfter }

// Role is a member's role in Raft.
type Role uint8

// These are the Raft roles. [Core] reports a learner as Follower. The value Learner is set only
// outside of Core.
const (
	Follower Role = iota
	PreCandidate
	Candidate
	Leader
	Learner
)

var roleNames = [...]string{"follower", "pre-candidate", "candidate", "leader", "learner"}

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

// ConfChange changes the Raft configuration. A change of several members uses joint consensus. If
// ConfChange.Members is empty, the change only passes ConfChange.Context to the state machine, for
// example to update an address.
type ConfChange struct {
	Members []MemberChange
	// Context is passed to Machine.ApplyMembers.
	Context []byte
	// Term, if not 0, restricts the change: only this member may propose it, and only while it is
	// the leader of that term. Otherwise, the change fails with ErrNotLeader.
	Term uint64
}

// LogReader is the part of the log that a Core reads. It contains only durable writes.
type LogReader interface {
	State() raftlog.HardState
	FirstIndex() uint64
	LastIndex() uint64
	// Term returns the term of entry i, where FirstIndex()-1 <= i <= LastIndex().
	Term(i uint64) (uint64, error)
	// Entries returns entries from lo to hi-1. It returns at least one entry, and stops
	// before the data exceeds maxBytes.
	Entries(lo, hi uint64, maxBytes int64) ([]raftlog.Entry, error)
}
