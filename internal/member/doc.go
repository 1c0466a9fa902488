// Package member runs one member of a cluster. [Open] locks the data directory, forms or joins
// the cluster, opens the log and the state machine, and starts the loops of the member. The
// returned [Node] serves requests until it is closed or fails.
//
// Package concord is the public API of this package. These files contain the rules that protect the
// guarantees:
//
//   - open.go lists the steps of a start. start.go executes the decision about the data directory.
//   - bootstrap.go forms a cluster, join.go joins one, and admit.go admits a member that joins.
//   - heal.go and discard.go replace damaged data at a start. copy.go stops a process on a copy of
//     a data directory.
//   - stop.go ends a member. conflict.go finds another cluster with the same name.
//   - read.go, write.go and space.go check the limits and the free space for requests of clients.
//
// The parts of a member are subpackages, which parts.go connects. These also protect guarantees:
//
//   - writepath checks every proposal, lets reads wait for earlier writes, and quarantines a member
//     whose data differs.
//   - lifecycle ends a member that has left or was removed, and decides whether one may heal.
//   - leader/autopilot decides when the voters change.
package member
