// Package detector decides which members of a cluster work. It has no clock, goroutine or I/O, and
// knows neither Raft nor package core. The results of a [Detector] depend only on the calls in
// inputs.go and self.go. Package core makes these calls, and encodes the messages.
//
// # Why Raft is not enough
//
// For Raft, a member is alive if it answers heartbeats. Heartbeats are small and need no disk. A
// member with a blocked disk, or with a link that loses large packets, answers them although it
// stores no entries. Such a leader would keep its role and stop a working majority for good. Such a
// follower would count in the status and in the checks of a removal.
//
// # Evidence
//
// Twice per election timeout, each voter exchanges three messages with each other member:
//
//   - A notice is small. It contains the fault that its sender has found in itself.
//   - A ping uses the channel of the log entries, and so shows that this channel is not blocked.
//   - A probe is larger than a packet. It contains reports. A report lists the members whose pings
//     and probes its author receives. Two members are linked if each is in the report of the other.
//
// The leader also measures how long each member takes to acknowledge the committed entries.
//
// # When a member works
//
// The leader counts another member as working if all of this is true; see [Detector.FaultOf]:
//
//  1. The leader has received a message from it within two election timeouts, and its connection
//     was not closed since.
//  2. It reports no fault of its own; see findOwnFault in self.go.
//  3. It is linked to the leader.
//  4. It has stored all entries that were committed two election timeouts ago.
//
// For the leader itself, only the second rule applies. A pause of the leader's process counts
// toward the age of a member's last message. If that message is then two election timeouts old, the
// member works only from its next message on.
//
// # Users of the result
//
// [Detector.GradeOf] rates a voter as a leader, [Detector.RemainingPause] delays an optional
// transfer to it, and [Detector.Tolerance] counts the failures that the cluster survives.
//
// In package core, Core.checkLeadership moves the leadership, and Core.checkMajorityAfter rejects
// unsafe membership changes. The status and the autopilot read core.Peers.
//
// # Time
//
// Timestamps are run times unless their comment says otherwise. The run time stops while this
// process is paused, for example by SIGSTOP. Otherwise, all other members would seem to have failed
// after a pause.
package detector
