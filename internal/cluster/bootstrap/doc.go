// Package bootstrap forms one new cluster from processes that were started with empty
// data directories. With a member list, a majority of the list forms the cluster. Without
// a list, it is formed by a configured number of processes.
//
// # The protocol
//
// Every process has a random, persistent ID and a durable [Record] with one of four
// phases:
//   - Free: the process takes part in no proposal.
//   - Promised: the process has accepted the proposal of another process.
//   - Proposed: the process has made a proposal.
//   - Formed: the process is a member of the new cluster.
//
// The only message is [Status], which contains the record and the settings of the sender.
// It is both the query and the response. A process is reachable if it has responded to a
// query recently. This proves that messages pass in both directions.
//
// The rules are:
//   - Propose: A Free process makes a proposal if enough other Free processes are
//     reachable, and if no process with a lower ID could propose. The proposal contains a
//     new cluster ID and the ID, name and addresses of each member. The process writes
//     the record to disk and then sends it.
//   - Promise: A Free process that is a member of a received proposal accepts it. It
//     writes the record to disk and then sends it.
//   - Form: The proposer forms the cluster when all members have promised. This record on
//     its disk is the commit point. Any process that has promised, and receives the
//     status of a member in phase Formed, also changes to Formed. Raft starts only after
//     that.
//   - Withdraw: The proposer withdraws its proposal if a member was replaced, is lost, or
//     has promised to a proposer with a lower ID.
//   - End a promise: A promise ends only if the proposal can never form a cluster. The
//     process learns this from the proposer, which has a later record without the
//     proposal or belongs to another cluster, or it follows from the records of the other
//     members.
//   - Join: If another cluster already exists, a process without a promise can only join
//     it. This rule has the highest priority.
//   - Wait: While a cluster may exist, a process does not propose, promise or form one. The file
//     existing.go lists the signs of such a cluster.
//
// This is two-phase commit (Gray, "Notes on Data Base Operating Systems", 1978). A formed
// cluster therefore has a permanent promise of each member, and no other proposal that
// shares a member can succeed. Messages may be lost, delayed or repeated, and any process
// may crash between any two steps.
//
// # Without a member list
//
// A proposal has exactly [Settings].Expect members: the proposer and the processes with
// the lowest IDs. If Expect is more than half of all processes that are ever started
// without data, two proposals always share a member, and only one cluster can form. A
// process that restarts after the loss of its disk counts again.
//
// If there are more processes, two separate networks can form one cluster each. When the
// networks are connected, both clusters report a [DuplicateCluster]. They are never
// merged. To avoid a second cluster, a new process first searches for an existing one
// ([Timeouts]). For a process with Expect = 1 this search is the only protection.
//
// # With a member list
//
// A majority of the list is enough, after a short wait for the other members. The
// proposal contains all names of the list. A member that does not respond is represented
// by a placeholder with an ID that the proposer generates. Two majorities of the same
// list share a process, and each process promises only once, so only one cluster can
// form.
//
// A process that was absent cannot have formed another cluster. Its own promise can never
// succeed, and ends when it finds the existing cluster ([ClusterExistsError]). The
// cluster assigns the place of a placeholder through its log, so each place is assigned
// only once.
//
// If disks are lost during the bootstrap, a second cluster of the same list can form. Two
// such clusters never both have a majority at the same time, because each name runs in
// only one of them.
//
// # Blocking
//
// Two-phase commit blocks while the proposer does not respond:
//   - If the proposer lost its disk, and a new process responds in its place, the other
//     members end the proposal in two steps (machine_abandon.go).
//   - If the proposer does not respond at all, or another member has also lost its disk,
//     the members that have promised are blocked. To continue, restart the proposer, or
//     start the blocked members with new data directories, which are still empty. The log
//     of [Bootstrapper.Run] names the proposer.
//
// [Machine] implements the rules without I/O. test/simulator tests it in simulated time
// with failures of processes, disks and networks (make campaign SUITE=formation).
package bootstrap
