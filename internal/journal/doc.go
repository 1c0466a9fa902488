// Package journal stores the history of a cluster on the disk of one member, and answers queries.
//
// The state machine announces each record through a [machine.Feed] and never waits for the journal. The
// records of each series have consecutive numbers. A segment file contains a run of them, so the gaps
// are exactly the numbers between the segments. Members have equal records, but different files.
//
// The journal is not synced for each record, because a restart replays the Raft log, and the journal skips
// the records that it has. It must be synced before a snapshot replaces that log.
//
// A journal that is ahead of the log proves that the log has lost entries; see [CheckFit]. A record that differs
// from the one that the state machine announces is removed, with all later ones. Files of another history are never read.
//
// No error of a file stops the journal. It logs the error, and the affected records become a gap, which
// [Journal.Fill] copies from other members.
//
// The package starts no goroutines and reads no clock. docs/contributing/formats.md describes the files.
package journal
