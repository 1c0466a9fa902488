package kv

import "context"

// ClusterLevel describes the feature level of a cluster: the generation of commands and file
// formats that it uses.
type ClusterLevel struct {
	// Current is the feature level in use. Programs that support only a lower feature level cannot
	// be members.
	Current uint32
	// Supported is the highest feature level that the programs of all members support.
	Supported uint32
}

// LevelAdmin reads and raises the feature level of a cluster. A cluster raises itself to level 5.
// Only RaiseLevel sets a higher level, so that an upgrade can be undone.
type LevelAdmin interface {
	// Level returns the feature level of the cluster. The read is linearizable. Every authenticated
	// caller may use it; see [AnyUser].
	Level(ctx context.Context) (ClusterLevel, error)
	// RaiseLevel raises the feature level of the cluster. This cannot be undone, and requires the
	// [ManageCluster] right.
	//
	// Some members may run a Concord version that is too old for the level:
	//   - If all of them are unreachable learners, RaiseLevel removes them. They rejoin after their
	//     upgrade.
	//   - Otherwise, RaiseLevel fails with [ErrUnsupported]. The error names an outdated member.
	RaiseLevel(ctx context.Context, level uint32) error
}

// ErrLevelTooLow means that the requested operation is unavailable until the cluster's feature
// level is raised; see [LevelAdmin].
var ErrLevelTooLow = &Error{Code: FailedPrecondition, Message: "the feature level of the cluster is too low"}
