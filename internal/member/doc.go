// Package member runs one member of a cluster. [Open] locks the data directory, forms or joins
// the cluster, opens the log and the state machine, and starts the loops of the member. The
// returned [Node] serves requests until it is closed or fails.
//
// Package concord is the public API of this package. These files contain the rules that protect the
// guarantees:
//
//   - open.go lists the steps of a start. start.go executes the decision about the data directory.
//   - bootstrap.go forms a cluster, join.go joins one, and admit.go admits a member that joins.
//   - heal.go and discard.go replace damaged data. copy.go stops a process on a copy of a data
//     directory.
//   - stop.go ends a member. removal.go and absence.go end a member that has left or was removed.
//   - quarantine.go stops the service of a member whose data differs. conflict.go handles two
//     clusters with one name.
//   - read.go, write.go and space.go admit the requests of clients.
//
// The package leader/autopilot decides when the voters change.
package member
