package replica

import (
	"github.com/concord-kv/concord/internal/replica/core"
	"github.com/concord-kv/concord/internal/replica/detector"
)

// This file contains the names of core and detector that the users of a Replica need, so that they
// import neither package. The inputs and outputs of the core do not belong here.

// Settings and requests; see package core.
type (
	Options      = core.Options
	Memory       = core.Memory
	ConfChange   = core.ConfChange
	MemberChange = core.MemberChange
)

// The kinds of a [MemberChange].
const (
	AddVoter     = core.AddVoter
	AddLearner   = core.AddLearner
	RemoveMember = core.RemoveMember
)

// The state of this member and of the others; see package core.
type (
	State        = core.State
	Role         = core.Role
	Position     = core.Position
	SnapshotInfo = core.SnapshotInfo
	Peers        = core.Peers
	Peer         = core.Peer
	Standing     = core.Standing
)

// The values of [Role].
const (
	Follower     = core.Follower
	PreCandidate = core.PreCandidate
	Candidate    = core.Candidate
	Leader       = core.Leader
	Learner      = core.Learner
)

// The health of a member; see package detector.
type (
	Fault     = detector.Fault
	Departure = detector.Departure
)

// The values of [Fault].
const (
	NoFault          = detector.NoFault
	FaultStalled     = detector.FaultStalled
	FaultNoDirectory = detector.FaultNoDirectory
	FaultFull        = detector.FaultFull
	FaultDamaged     = detector.FaultDamaged
	FaultQuarantined = detector.FaultQuarantined
	FaultApply       = detector.FaultApply
	FaultSilent      = detector.FaultSilent
	FaultLink        = detector.FaultLink
	FaultLog         = detector.FaultLog
	FaultMemory      = detector.FaultMemory
)

// The values of [Departure].
const (
	Staying  = detector.Staying
	Stopping = detector.Stopping
	Leaving  = detector.Leaving
)

// Package core describes these errors, and says after which of them a call had no effect.
var (
	ErrNoLeader        = core.ErrNoLeader
	ErrNotLeader       = core.ErrNotLeader
	ErrChangePending   = core.ErrChangePending
	ErrLearnerNotReady = core.ErrLearnerNotReady
	ErrInvalidChange   = core.ErrInvalidChange
	ErrLostEntries     = core.ErrLostEntries
	ErrOutcomeUnknown  = core.ErrOutcomeUnknown
	ErrLeaderChanged   = core.ErrLeaderChanged
)

// CommandsOf is [core.CommandsOf].
func CommandsOf(data []byte) ([][]byte, error) { return core.CommandsOf(data) }
