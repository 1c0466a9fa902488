// Package core makes all decisions of one member of a Raft cluster, with go.etcd.io/raft/v3. It has
// no clock, goroutine or I/O, and its random numbers depend on [Config.Seed].
//
// A driver passes each event and the time to [Core.Step], gets the resulting messages, log writes
// and tasks from [Core.Take], and reports their completion as further events. An [Applier] executes
// committed entries. Package replica is the driver in a member; test/simulator is another one.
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
// # Change of leader
//
// A group is forwarded for one term, with a stream number, and the leader of that term
// appends it at most once. Terms never decrease in a log. When a member applies an
// entry of a later term, its unapplied groups of earlier terms can therefore never be
// committed, and it sends them to the new leader. A change of leader delays calls, but
// does not fail them or run a command twice.
//
// # When a leader gives way
//
// A leader steps down or transfers its role if its disk is stalled or slow, if it is cut off or
// commits nothing, or if another voter has better health or links. Core.checkLeadership in
// leadership.go has the rules:
//
//	go doc -u ./internal/replica/core Core.checkLeadership
//
// Package [detector] supplies the evidence, and [Standing] selects the successor.
//
// # Where the other rules are
//
//   - Campaigns and votes: election.go, votecommit.go.
//   - Commands: groups.go on the member that receives them, forwarded.go and propose.go on the
//     leader.
//   - Linearizable reads: read.go, lease.go.
//   - Membership changes: confchange.go checks them, and complete.go says when they are complete.
//   - What must be on disk before a message is sent: writes.go.
//   - Snapshots and the truncation of the log: snapshot.go.
//   - Members that lack memory: memory.go.
//   - The cluster time: clock.go.
//   - Checks of received messages: validate.go.
//   - Formats: wire*.go for messages, payload.go for log entries.
package core
