package kv

import "context"

// Member describes a member of a cluster.
type Member struct {
	ID MemberID
	// Name is the name of the member. It is empty until the member has started.
	Name string
	// PeerAddrs are the addresses for other members, ClientAddrs the addresses for clients.
	PeerAddrs, ClientAddrs []string
	// Learner is true for a member without a vote. It replicates the log and serves reads.
	Learner bool
	// Version is the program version, x.y.z. Level is the feature level: the newest
	// generation of commands and file formats that the member supports. Until the member
	// has reported both, Version is empty and Level is 0, which has the same meaning as 1.
	Version string
	Level   uint32
	// Zone is the failure domain of the member, such as a data center, or empty. NeverVote is true
	// if the member was started with the option that excludes it from voting. Demoted is true if an
	// operator has changed the member from a voter to a learner. The autopilot never promotes a
	// member with NeverVote or Demoted.
	Zone      string `json:",omitempty"`
	NeverVote bool   `json:",omitempty"`
	Demoted   bool   `json:",omitempty"`
}

// Role is the Raft role of a member.
type Role uint8

// The roles.
const (
	Follower Role = iota
	PreCandidate
	Candidate
	LeaderRole
	LearnerRole
)

// String returns the name of the role, as in "leader".
func (r Role) String() string {
	names := [...]string{"follower", "pre-candidate", "candidate", "leader", "learner"}
	if int(r) < len(names) {
		return names[r]
	}
	return "unknown"
}

// Status describes a member and its cluster as far as the member knows them, without a
// request to other members.
type Status struct {
	Cluster ClusterID
	Member  MemberID
	// Leader is 0 if the member knows no leader.
	Leader MemberID
	Role   Role
	Term   Term
	// Committed is the index of the last committed entry, and Applied the index of the
	// last applied entry.
	Committed, Applied Index
	// Logged is the index of the last entry in the log, which may not be committed yet.
	// It is 0 if unknown.
	Logged          Index
	Revision        Revision
	CompactRevision Revision
	Time            Time
	// Hash is the hash of the state after the log entry Applied. It must be equal on all
	// members with the same Applied.
	Hash uint64
	// Keys is the number of existing keys, and LiveBytes the size of these keys and
	// their values. HistoryBytes is the size of older versions and deletions.
	// MemoryBytes is the memory that the keys and old revisions use, including overhead.
	Keys, LiveBytes, HistoryBytes, MemoryBytes int64
	// Version is the program version of the member, x.y.z.
	Version string
	// ClusterLevel is the feature level that the cluster uses. Programs with a lower feature level
	// cannot be members. It is 0 if unknown.
	ClusterLevel uint32
	// Blocked is true if the member cannot accept new log entries, because its disk, its memory
	// or its link fails. It may still know a leader. The client package does not set this field.
	Blocked bool
}

// Cluster manages the members of a cluster. Changes need a majority.
type Cluster interface {
	// Status returns the status of this member, without a request to other members.
	Status() Status
	// Members returns the members, sorted by ID. It is a linearizable read.
	Members(ctx context.Context) ([]Member, error)
	// AddMember adds a member with the given peer addresses and returns it with its ID.
	// If m.ID is 0, the cluster chooses the ID.
	AddMember(ctx context.Context, m Member) (Member, error)
	// PromoteMember makes a learner a voter. The learner must have caught up with the leader.
	PromoteMember(ctx context.Context, id MemberID) error
	// RemoveMember removes a member from the cluster. The ID of the member cannot be used again.
	// The call returns when a majority of the other voters has stored the removal. After an error
	// that matches [ErrUnavailable], the other voters may still need the vote of this member to
	// form a majority.
	RemoveMember(ctx context.Context, id MemberID) error
	// UpdateMember replaces the addresses of the member m.ID.
	UpdateMember(ctx context.Context, m Member) error
	// MoveLeader transfers leadership to the given member. With the ID 0, the leader chooses the
	// member with the most up-to-date log.
	MoveLeader(ctx context.Context, to MemberID) error
}
