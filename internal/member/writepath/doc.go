// Package writepath is the only way from a member into the Raft log. A member has one [Path], and
// passes it to its parts. The Path checks each proposal, lets reads wait for earlier writes, and
// keeps the state of the quarantine.
//
// # Proposals
//
// [Path.Propose] makes these checks, in this order. A caller skips one only by naming the
// [Exception] on the right, so a search for that name finds all such callers.
//
//	check                                                     exception
//	no conflict with another cluster forbids writes           DuringConflict, ConflictChecked
//	the cluster has the level at which members serve          BelowLevel
//	the member is not quarantined                             DuringQuarantine
//	the feature level of the cluster allows the command       none
//	the member has memory, disk space and its data directory  WithoutResources
//	afterwards: its data has not been found to differ         DuringQuarantine
//
// If the last check fails, the outcome is unknown. If another one fails, nothing was proposed.
//
// Most parts call [Path.Write], which is Propose without exceptions. [Path.ProposeAsLeader] and
// [Path.ProposeConfChange] work only on the leader, and take the same exceptions.
//
// The Path does not examine the content of a command. Package member checks limits, free space and
// schemas before it proposes, and the state machine checks permissions when it applies a command.
//
// # Reads
//
// [Path.Barrier] waits until the local state is recent enough, and fails on a stopped or
// quarantined member. A request that returns stored data calls [Path.DataBarrier], which also fails
// while the data is disputed. A conflict with another cluster prevents no read.
//
// # Quarantine
//
// A quarantined member serves no requests, because its data may be wrong. It still takes part in
// Raft, because the others may need its vote. A member is quarantined while one of these reasons
// holds:
//
//   - An alarm in the replicated state names it. The leader raises and clears the alarm; see
//     package consistency.
//   - It has a record of a difference, from the leader or from before its start. This ends when its
//     hash matches that of a majority.
//   - It has committed an entry that the leader lacks.
//
// A conflict with another cluster says nothing about this data, and causes no quarantine.
//
// If the voters differ and no majority has the same data, the data is disputed. All members then
// reject requests for data, and send no snapshots.
package writepath
