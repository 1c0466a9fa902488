// Package datadir replaces the content of a data directory in steps that can be completed after a
// crash.
//
// The data of a member consists of:
//
//	member.json    its identity; member.json.tmp can contain the previous version (package memberfile)
//	member.reason  why member.json records a mismatch, if it does
//	branches.json  the recoveries and conflicts of its cluster, if there were any
//	reserve        disk space that permits saving member.json on a full disk
//	wal/           the Raft log and the hard state (package wal)
//	snap/          snapshots of the state (package snapshot)
//	history/       the journal of changes (package journal)
//	recover/       the snapshot of a recovery that has not ended
//
// All other files stay when the data is replaced. These include the file LOCK, [KeysDir],
// [DiagnosisDir] and the files of an application.
//
// Two operations change several of these files. Each has one step at which it takes effect, and a
// function that completes it:
//
//   - A replacement exchanges all data, for a restore, a salvage or a [Discard]. It takes effect
//     when [Replace] renames [BuildingDir] to [CompleteDir]. [FinishReplace] completes it.
//   - A recovery makes this member the only one of its cluster. It takes effect when the log is
//     reset to the snapshot in [RecoveryDir]. [FinishRecovery] completes it. It is no replacement,
//     because it keeps history/, and must work if wal/ or snap/ is on another disk.
//
// A starting member calls both functions before it reads any data. Package start therefore sees
// either the old data or the new data, and never a mixture.
package datadir
