package start

import "github.com/concord-kv/concord/internal/storage/memberfile"

// Facts describe a data directory.
type Facts struct {
	// Identity says whether member.json is valid. If it is, File holds its content. Otherwise, File
	// holds the previous version of member.json, or the zero value.
	Identity Identity
	File     memberfile.File
	// Used is set only if member.json is missing or damaged. It is true if other files show that
	// the directory has belonged to a cluster.
	Used bool
	// HasLog is true if the directory contains a log, which can be empty.
	HasLog bool
	// Conflict is true if the member has found that a disaster recovery has split its cluster into
	// independent parts. The file branches.json records this. If that file is unreadable, Conflict
	// is true too.
	Conflict bool
	// Discardable is true if Options.Rejoin may discard the member's data after the cluster has
	// split. It is false if Rejoin was already on when the split was detected, because the operator
	// may just have forgotten to turn it off.
	Discardable bool

	// The caller of Inspect adds the following facts.

	// OtherOwner is true if member.json shows that the data directory belongs to another cluster,
	// or to one of this member's peers.
	OtherOwner bool
	// HealedRecently is true if the member has automatically discarded damaged data within the last
	// day. If the data is damaged again, the disk is probably broken.
	HealedRecently bool
	// Damage describes the damage in the log or the snapshots. It is known only after the member
	// has tried to read them.
	Damage Damage
	// Answer states whether the other members can replace this member's data. The member asks them
	// after [Decide] has returned [Wait].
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
	DamagedFiles        // a file is damaged, or a part of the data is missing, and peers may be able to replace it
	MixedFiles          // any other unusable data, such as files of different members or clusters; it is never healed
)

// Answer is the cluster's reply when a member with damaged data asks whether it may discard that
// data and fetch a new copy.
type Answer uint8

// The answers of the other members.
const (
	NotAsked     Answer = iota
	Replaceable         // they have a leader without this member, and every committed entry that this member can still read
	MayBeNeeded         // they have rejected the request, or have not responded
	OriginalRuns        // another process runs with the ID of this member
)

// Options are the settings of a member that affect its start.
type Options struct {
	// Rejoin is set by an operator. It tells the member to discard its data if the data is unusable
	// or differs from the cluster's data.
	Rejoin bool
	// Heal permits the member to discard damaged data without an operator, if the other members can
	// replace it.
	Heal bool
	// KeepData is true if an operator has chosen to keep this member's data after a disaster
	// recovery has split the cluster in two. The member then never discards damaged data by itself,
	// even with [Options.Heal].
	KeepData bool
	// HasPeers is true if the member can find other members, either from a list of peers or by
	// discovery with a cluster name.
	HasPeers bool
	// Discovers is true if the member finds the other members by a cluster name.
	Discovers bool
	// OperatorManaged is true if only an operator adds and removes members. The member then never
	// discards damaged data by itself, even with [Options.Heal].
	OperatorManaged bool
}

// Action is what a member does next.
type Action uint8

// The actions of a starting member.
const (
	// Refuse ends the start with an error, and leaves the log and the snapshots in place.
	Refuse Action = iota
	// Run starts the member with its stored ID and data. If the member is new, it forms or joins a
	// cluster.
	Run
	// Wait means that the member must contact the cluster before it can start:
	//   - A [Joining] member waits to be admitted. It never forms a new cluster.
	//   - Any other member asks whether it can get a fresh copy of the data. It then calls [Decide]
	//     again, with the reply in [Facts].Answer.
	Wait
	// Discard moves the member's data to another directory. The data directory is then in the state
	// [Joining], with a new member ID.
	Discard
)

// State is the condition in which a starting member finds its data directory. If several states
// apply, stateOf selects one.
type State uint8

// The states of a directory.
const (
	New                State = iota // it has never belonged to a cluster
	Intact                          // it has a member of a cluster, and no known fault
	Joining                         // its member has discarded its data, and has not joined again
	Removed                         // its member has left the cluster, or an operator has removed it
	RemovedWhileAbsent              // the autopilot has removed its member
	OtherOwner                      // see Facts.OtherOwner
	Differs                         // its data differs from the data of the other members, and Options.Rejoin is set
	Mixed                           // see MixedFiles

	// In the following states, the member may have lost a vote or an acknowledged entry. With its
	// old ID, it could vote twice in one term, or elect a leader that lacks an acknowledged write.

	LostIdentity // member.json is missing or damaged
	LostLog      // the whole log is missing
	LostEntries  // a leader has shown that the log lacks acknowledged entries
	Damaged      // see DamagedFiles
)

// Decision is the result of [Decide].
type Decision struct {
	Action Action
	State  State
	// Automatic is true if the member discards its data without an operator's request, and the
	// cluster is believed to have all writes in this data. The second condition means that neither
	// File.DataMismatch nor Conflict is set in [Facts].
	//
	// Discarded data is moved to another directory. If Automatic is true, the member may delete
	// that directory after its next automatic Discard. Otherwise, the directory stays until an
	// operator deletes it.
	Automatic bool
}

// Decide returns what a starting member does with its data directory, for example use the data,
// discard it, or refuse to start.
func Decide(f Facts, o Options) Decision {
	state := stateOf(f, o)
	action := actionFor(state, f, o)
	discardsWithoutRequest := action == Discard && !o.Rejoin
	return Decision{Action: action, State: state, Automatic: discardsWithoutRequest && !f.mayBeUnique()}
}

// mayBeUnique reports whether this member's data directory may contain writes that the other
// members lack.
func (f Facts) mayBeUnique() bool { return f.File.DataMismatch || f.Conflict }

// stateOf classifies a data directory at startup.
func stateOf(f Facts, o Options) State {
	file := f.File
	knownToDiffer := file.DataMismatch || f.Discardable
	// The order of the cases matters: those that detect data loss must come before those that let
	// an existing member start normally. Otherwise a member that has lost data could run under its
	// old ID.
	switch {
	case f.Identity == Missing && !f.Used:
		return New
	case f.Identity != Valid:
		// The member's identity is missing or invalid, but the directory may have belonged to a
		// cluster. Do not treat the member as new, because a new member could form a second
		// cluster.
		return LostIdentity
	case file.Left && len(file.RejoinAt) > 0:
		return RemovedWhileAbsent
	case file.Left:
		return Removed
	case f.OtherOwner:
		return OtherOwner
	case o.Rejoin && knownToDiffer:
		return Differs
	case file.LogLost:
		// An earlier run has learned from the leader that this member's log lacks acknowledged
		// entries. The member must not vote again. The flag LogLost is the only evidence: the log
		// looks intact, and that leader may be gone.
		return LostEntries
	case file.ClusterID != 0 && !f.HasLog:
		// A member creates its log before it saves the cluster ID. A cluster ID without a log
		// therefore proves that the log was lost. The member must not start with an empty log,
		// because it would forget its votes and acknowledged entries.
		return LostLog
	case f.Damage == MixedFiles:
		return Mixed
	case f.Damage == DamagedFiles:
		return Damaged
	case file.ClusterID != 0:
		return Intact
	case hasDiscarded(file):
		// The member has discarded its data, but its cluster still exists. It must join that
		// cluster again. If it counted as new, it could form a second cluster.
		return Joining
	}
	return New
}

// hasDiscarded reports whether the member has decided to discard its data and rejoin the cluster.
// The data can still be on disk.
func hasDiscarded(file memberfile.File) bool { return file.JoinOnly || len(file.RejoinAt) > 0 }

// actionFor returns what a starting member does if its data directory is in the state s.
func actionFor(s State, f Facts, o Options) Action {
	switch s {
	case New, Intact:
		return Run
	case OtherOwner:
		return Refuse // also with Rejoin, which would discard the intact data of another member
	}
	// At this point, the member has no usable data and needs a copy from another member. Without
	// peers it cannot get one, so it must not start.
	if !o.HasPeers {
		return Refuse
	}
	if s == Joining {
		return Wait
	}
	if o.Rejoin { // this includes the state Differs
		return Discard
	}
	switch s {
	case RemovedWhileAbsent:
		return Discard
	case Removed:
		if o.Discovers {
			return Discard
		}
		return Refuse
	case Mixed:
		return Refuse
	}
	return actionAfterLoss(f, o)
}

// actionAfterLoss decides whether a member that has lost data may get a new copy from the cluster.
// A normal start is never safe, because a vote or an acknowledged entry may be missing.
func actionAfterLoss(f Facts, o Options) Action {
	mayHeal := o.Heal && !o.KeepData && !o.OperatorManaged
	knowsCluster := f.File.ClusterID != 0
	switch {
	case !mayHeal:
		return Refuse
	case !knowsCluster: // the request to the other members must name the cluster
		return Refuse
	case f.mayBeUnique(): // only an operator may give up writes that exist nowhere else
		return Refuse
	case f.Answer == NotAsked: // also after a recent healing, so that the status of the cluster shows the damage
		return Wait
	case f.Answer == Replaceable && !f.HealedRecently:
		return Discard
	}
	return Refuse
}
