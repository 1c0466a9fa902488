// Package replica runs one member of a Raft cluster with go.etcd.io/raft/v3. It
// replicates commands in a log and applies the committed ones to a [Machine], in the
// same order on every member.
//
// Two packages without clock, goroutine or I/O make the decisions. Package [core] has the path of a
// command, the elections, and the rules by which a leader gives way. Package [detector] decides
// which members work. The users of a [Replica] need neither, because this package has aliases for
// their errors and status types.
//
// A Replica connects the core to the clock, a [Log], a [SnapshotStore] and a [Transport]. It has
// three goroutines: one owns the core (loop.go), one writes the log (write_loop.go), and one
// applies entries (apply_loop.go). Further goroutines store and send snapshots.
//
// Commands are opaque here. Package member/writepath checks them before they are proposed.
//
// [ChooseSnapshot] decides from which stored data a member starts.
package replica
