// Package replica runs one member of a Raft cluster with go.etcd.io/raft/v3. It
// replicates commands in a log and applies the committed ones to a [Machine], in the
// same order on every member.
//
// [Core] and [Applier] are deterministic: they have no goroutines, clock or I/O, and
// all random numbers depend on CoreConfig.Seed. The simulator runs them directly.
// [Replica] adds three goroutines: one owns the core, one writes the log, and one
// applies entries.
//
// # Path of a command
//
//  1. The member that receives concurrent calls packs their commands into a [Group].
//  2. A follower forwards its groups to the leader. The leader packs its own and the
//     forwarded groups into one log entry, adds the cluster time and proposes it.
//  3. Every member applies the committed entry. The member that received the calls
//     recognizes its groups by origin, incarnation and sequence, and returns its own
//     results to the callers. Results are never sent between members.
//
// Groups, entries and reads do not wait for the round trip of earlier ones; see the type pipeline.
//
// # Working members
//
// A failure detector beside Raft decides which members work. The comment of the type detector has
// its rules, and that of Core.checkLeadership says when a leader gives up its role.
//
// # Change of leader
//
// A group is forwarded for one term, with a stream number, and the leader of that term
// appends it at most once. Terms never decrease in a log. When a member applies an
// entry of a later term, its unapplied groups of earlier terms can therefore never be
// committed, and it sends them to the new leader. A change of leader delays calls, but
// does not fail them or run a command twice.
package replica
