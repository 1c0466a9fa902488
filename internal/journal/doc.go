// Package journal stores the history of a cluster on the disk of one member, and answers queries.
//
// The state machine announces each record through a [machine.Feed] and never waits for the journal.
// Records are divided into series, and the records of each series have consecutive numbers. A
// segment file contains consecutive records of one series. The numbers between two segments are a
// gap. All members have the same records, but can divide them into files differently.
//
// The journal is not synced for each record. A restart replays the Raft log, which announces the
// records again, and the journal skips those that it already has. The journal must be synced before
// a snapshot replaces that log.
//
// A journal that is ahead of the log proves that the log has lost entries; see [CheckFit]. If a
// stored record differs from the one that the state machine announces, the journal removes it and
// all later records. Files of another history are never read.
//
// A file error does not stop the journal. The journal logs the error, and the affected records
// become a gap. [Journal.Fill] copies such records from other members.
//
// The package starts no goroutines and reads no clock. docs/contributing/formats.md describes the
// files.
package journal
