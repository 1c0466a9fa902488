// Package start decides what a member does with its data directory when it starts. [Inspect]
// collects the facts, and [Decide] is a pure function of them. The member, 'concord check' and the
// simulator all call both functions.
//
// # The steps of a start
//
// Package member executes these steps:
//
//  1. It locks the directory. Package datadir then completes a restore, a recovery or a discard
//     that a crash has interrupted.
//  2. Inspect reads member.json, branches.json and the names of the other files.
//  3. Decide derives a [State] from these facts, and an [Action] from the state and the [Options].
//  4. After the action [Run], the member reads its log and its snapshots. An incomplete last write
//     is no damage; package wal has the rules. If the member finds damage, it sets Facts.Damage and
//     calls Decide again.
//
// # What happens to each kind of directory
//
// The first line that matches applies:
//
//	directory                                        state               action
//	no member.json, and no other file of a cluster   New                 run with a new ID
//	member.json is missing or damaged                LostIdentity        heal (*)
//	the autopilot has removed the member             RemovedWhileAbsent  discard
//	the member has left, or was removed otherwise    Removed             discard with a cluster name, else refuse (*)
//	it belongs to another cluster or member          OtherOwner          refuse, even with Rejoin
//	its data is known to differ, and Rejoin is set   Differs             discard
//	a leader has shown that entries are missing      LostEntries         heal (*)
//	it has a cluster ID, but no log                  LostLog             heal (*)
//	it is unusable, but not healable; see MixedFiles Mixed               refuse (*)
//	the log or a needed snapshot is damaged          Damaged             heal (*)
//	it has a cluster ID                              Intact              run, even with Rejoin
//	its data was discarded earlier                   Joining             wait until the cluster admits the member
//	it has an identity, but no cluster yet           New                 run
//
// In the lines with (*), Options.Rejoin changes the action to discard. A member without
// Options.HasPeers knows no other member that could supply the data. It runs in the states New and
// Intact, and refuses in all other states.
//
// "Heal" stands for two decisions. The first is [Wait]: the member asks the other members whether
// they can replace its data. The second is [Discard] if they can, and [Refuse] otherwise. Without
// Options.Heal, the member refuses at once; actionAfterLoss has the complete rule.
//
// A discard moves the data to another directory, and the member joins its cluster with a new ID.
// When the member has caught up after an automatic discard, it deletes the data of earlier
// automatic discards; see Decision.Automatic.
package start
