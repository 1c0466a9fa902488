// Package start decides what a member does with its data directory when it starts. [Inspect] collects the facts, and
// [Decide] is a pure function of them. The member, 'concord check' and the simulator all call it.
package start

import "github.com/concord-kv/concord/internal/storage/memberfile"

// Facts describe a data directory.
type Facts struct {
	// Identity is the state of member.json. If it is not [Valid], File is the previous version of the file, or zero.
	Identity Identity
	File     memberfile.File
	// Used is true if other files show that the directory has belonged to a cluster.
	Used bool
	// HasLog is true if the directory contains a log, which can be empty.
	HasLog bool
	// Conflict is true if the member has found another history of its cluster, or if the record of such histories is
	// damaged. Discardable is true if it has found that history while it ran without Options.Rejoin.
	Conflict, Discardable bool

	// The caller of Inspect adds the following facts.

	// OtherOwner is true if the directory has the name of another cluster, or of another member in the list of peers.
	OtherOwner bool
	// HealedRecently is true if the member has discarded damaged data by itself within a day. Its disk is probably broken.
	HealedRecently bool
	// Damage is known only after an attempt to read the log and the snapshots.
	Damage Damage
	// Answer is the response of the other members after the action [Wait].
	Answer Answer
}

// Identity is the state of member.json.
type Identity uint8

// The states of member.json.
const (
	Valid Identity = iota
	Missing
	Unreadable
)

// Damage is the result of reading the data.
type Damage uint8

// The results of reading the data.
const (
	NoDamage     Damage = iota
	DamagedFiles        // a file is damaged, or a part of the data is missing
	MixedFiles          // the files belong to different members or clusters
)

// Answer tells whether the other members can replace the data of a damaged member.
type Answer uint8

// The answers of the other members.
const (
	NotAsked     Answer = iota
	Replaceable         // they have a leader without this member, and all committed entries that it can read
	MayBeNeeded         // they have refused, or have not responded
	OriginalRuns        // another process runs with the ID of this member
)

// Options are the settings of a member that affect its start.
type Options struct {
	Rejoin, Heal, KeepData bool
	// HasPeers is true if the member has a list of peers or a cluster name, and Discovers if it has a cluster name.
	HasPeers, Discovers bool
	// OperatorManaged is true if only an operator adds and removes members.
	OperatorManaged bool
}

// Action is what a member does next.
type Action uint8

// The actions of a starting member.
const (
	// Refuse ends the start with an error, and changes nothing.
	Refuse Action = iota
	// Run continues with the stored ID and data. A new member forms or joins a cluster.
	Run
	// Wait needs the other members. A member in the state [Joining] waits until they admit it, and forms no cluster.
	// A damaged member asks them for [Facts].Answer, and decides again.
	Wait
	// Discard moves the data aside. The directory is then in the state [Joining], with a new member ID.
	Discard
)

// State is the most important fact about a directory.
type State uint8

// The states of a directory.
const (
	New                State = iota // it has never belonged to a cluster
	Intact                          // it has a member of a cluster, and no known fault
	Joining                         // its member has discarded its data, and has not joined again
	Removed                         // its member has left the cluster, or an operator has removed it
	RemovedWhileAbsent              // the autopilot has removed its member
	OtherOwner                      // see Facts.OtherOwner
	Differs                         // Options.Rejoin selects the data of the other members instead of this data
	Mixed                           // see MixedFiles

	// In the following states, the member may have lost a vote or an acknowledged entry. With its old ID, it could vote
	// twice in one term, or elect a leader that lacks an acknowledged write.

	LostIdentity // member.json is missing or damaged
	LostLog      // the whole log is missing
	LostEntries  // a leader has shown that the log lacks acknowledged entries
	Damaged      // see DamagedFiles
)

// Decision is the result of [Decide].
type Decision struct {
	Action Action
	State  State
	// Automatic is true for a Discard that no operator has requested, of data that the cluster also has. The member deletes
	// such a copy after the next automatic Discard.
	Automatic bool
}

// Decide returns what a member does with its directory.
func Decide(f Facts, o Options) Decision {
	d := Decision{State: stateOf(f, o)}
	d.Action = actionFor(d.State, f, o)
	d.Automatic = d.Action == Discard && !o.Rejoin && !f.mayBeUnique()
	return d
}

// mayBeUnique reports whether the directory may contain writes that the other members lack.
func (f Facts) mayBeUnique() bool { return f.File.DataMismatch || f.Conflict }

func stateOf(f Facts, o Options) State {
	file := f.File
	switch {
	case f.Identity == Missing && !f.Used:
		return New
	case f.Identity != Valid:
		return LostIdentity
	case file.Left && len(file.RejoinAt) > 0:
		return RemovedWhileAbsent
	case file.Left:
		return Removed
	case f.OtherOwner:
		return OtherOwner
	case o.Rejoin && (file.DataMismatch || f.Discardable):
		return Differs
	case file.LogLost:
		return LostEntries
	case file.ClusterID != 0 && !f.HasLog: // a member creates its log before it saves the cluster ID
		return LostLog
	case f.Damage == MixedFiles:
		return Mixed
	case f.Damage == DamagedFiles:
		return Damaged
	case file.ClusterID != 0:
		return Intact
	case hasDiscarded(file):
		return Joining
	}
	return New
}

func hasDiscarded(file memberfile.File) bool { return file.JoinOnly || len(file.RejoinAt) > 0 }

func actionFor(s State, f Facts, o Options) Action {
	switch {
	case s == New, s == Intact:
		return Run
	case s == OtherOwner:
		return Refuse
	case !o.HasPeers: // all other states need another member
		return Refuse
	case s == Joining:
		return Wait
	case o.Rejoin, s == RemovedWhileAbsent, s == Removed && o.Discovers:
		return Discard
	case s == Removed, s == Mixed:
		return Refuse
	}
	return actionAfterLoss(f, o)
}

// actionAfterLoss never returns Run.
func actionAfterLoss(f Facts, o Options) Action {
	mayHeal := o.Heal && !o.KeepData && !o.OperatorManaged
	knowsCluster := f.File.ClusterID != 0
	switch {
	case !mayHeal, !knowsCluster, f.mayBeUnique():
		return Refuse
	case f.Answer == NotAsked: // also after a recent healing, so that the status of the cluster shows the damage
		return Wait
	case f.Answer == Replaceable && !f.HealedRecently:
		return Discard
	}
	return Refuse
}
