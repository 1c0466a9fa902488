package core

import (
	"errors"
	"fmt"
)

// These errors mean that the call had no effect.
var (
	// ErrNoLeader means that no leader has been known for Options.NoLeaderTimeout.
	ErrNoLeader = errors.New("replica: no leader")
	// ErrNotLeader means that this member is not the leader, or not in the required term.
	ErrNotLeader = errors.New("replica: not the leader")
	// ErrChangePending means that a membership change is not possible yet, but can be retried.
	// Either another change is in progress, or the leader has not yet confirmed that the future
	// voters work.
	ErrChangePending = errors.New("replica: another membership change is in progress")
	// ErrLearnerNotReady means that the learner has not caught up with the leader.
	ErrLearnerNotReady = errors.New("replica: learner has not caught up with the leader")
	// ErrInvalidChange means that the membership change is not possible in the current
	// Raft configuration, or would leave no working majority.
	ErrInvalidChange = errors.New("replica: invalid membership change")
)

// ErrLostEntries stops a replica whose log lacks entries that this member has
// acknowledged. Either the disk has lost synced data, or the log is an older copy. The
// member must not vote, because entries were committed with its acknowledgement.
var ErrLostEntries = errors.New("log has lost acknowledged entries")

// These errors wrap ErrOutcomeUnknown: the command may have been executed, or may still
// be executed.
var (
	ErrOutcomeUnknown = errors.New("outcome unknown")
	// ErrLeaderChanged means that the leader changed during the call.
	ErrLeaderChanged = fmt.Errorf("replica: leader changed: %w", ErrOutcomeUnknown)
)
