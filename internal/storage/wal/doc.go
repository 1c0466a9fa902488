// Package wal implements the write-ahead log of a member. It stores Raft's
// entries, the hard state and the position of the last snapshot in segment files.
// One Append writes any number of batches with one pwrite and one fdatasync.
//
// # What Open does
//
// Open first reads all files without changing them (recover.go), and then repairs what a
// crash has left (open.go). The sections below give the exact rules and their reasons.
//
//	the directory has                           Open
//	no segment and no end record                creates an empty log
//	only complete writes                        continues after the last write
//	an incomplete last write                    ignores it, and continues in a new segment
//	temporary files or obsolete segments        removes them
//	an invalid sector, or a gap before a write  returns a *CorruptError
//	a missing or shortened segment              returns a *CorruptError
//	fewer writes than its end record states     returns a *CorruptError
//	a segment of another format version         returns ErrFormat
//
// # Byte format, version 1
//
// All numbers are little-endian. A segment is the file DIR/N.wal. N is the segment
// number in 16 hex digits; it starts at 1 and has no gaps. The file is allocated and
// synced before it gets this name, and all bytes after the header are zero. It is an
// array of sectors of 512 bytes:
//
//	payload 504, CRC32C u32, low 24 bits of the write number u24, sector type u8
//
// The type of a written sector is never 0. It is the header, the first, a middle or
// the last sector of a write, or the only one. The start value of the CRC is a hash
// (the finalizer of splitmix64) of the segment's random key, the write number, the
// position of the sector in the file and the sector type. Therefore, a sector is
// valid only in its own file, at its position and as part of its write. Old data on
// the disk and data of other logs are never valid.
//
// Sector 0 is the header. Its key, write number and position count as 0. It contains
// the magic bytes "concord\0log\0", version u32, segment number u64, log ID u64 and
// key u64. Magic bytes, version and checksum have the same position in all versions.
// Open can therefore distinguish an intact header of another version from a damaged
// header.
//
// A write contains all batches of one Append. Writes are numbered from 1 without gaps
// across all segments. Each write starts in a new sector and is completely in one
// segment. Its concatenated payloads contain records, followed by zeros:
//
//	kind u8, length of the body u32, body
//
//	1 begin     write number u64, chain u64
//	2 base      index u64, term u64, segment u64, last u64: the log contains the
//	            entries after index, up to last; older segments are not needed
//	3 reset     index u64, term u64: a snapshot position; all entries are dropped
//	4 position  index u64, term u64: of the next entry; existing entries from index
//	            on are dropped. An entry without this record has the next index and
//	            the same term as the previous entry in the write
//	5 entry     type u8, data
//	6 snapshot  index u64, term u64
//	7 state     term u64, vote u64, commit u64
//	8 commit    number of sectors in the write u64, chain u64: the last record
//
// The chain is a 64-bit hash over the CRCs of all sectors of all writes. A begin
// record contains the chain before the write. A commit record contains the chain
// before the sector in which the record starts. Each write thus verifies all writes
// before it.
//
// The first write of a segment starts with a base, a snapshot and a state record.
// Older segments can therefore be removed, and a missing segment is detected.
//
// The file DIR/end is one sector, sealed like a header. It contains the magic bytes
// "concord\0end\0", version u32, log ID u64, write number u64, and the number u64 and
// the size u64 of the segment with this write.
//
// # Crashes and damage
//
// Append returns after the fdatasync, and the next write starts after that. When the
// machine stops, all writes except the last one are therefore complete on disk. Each
// sector of the last write is either old (zeros) or new, in any combination. Recovery
// must drop an incomplete last write, but never an acknowledged write. The rules are:
//
//   - A sector whose last byte is zero is unwritten. This includes a sector that was
//     only partly written.
//   - A sector whose last byte is not zero must be valid as a part of the write that
//     is expected at this position. Otherwise it is damaged.
//   - The log ends before the first write N that has an unwritten sector. All sectors
//     from there to the end of the last segment must be unwritten or valid parts of
//     write N.
//   - Everything else is reported as a *CorruptError, and no file is changed.
//
// A flipped bit never shortens the log. The sector types differ from zero and from
// each other in four bits. Up to three flipped bits in this byte therefore cannot make
// a written sector look unwritten, and a written sector must be valid. This protects
// all acknowledged writes, including the last one, and all their bytes: lengths,
// commit records and padding. It also protects payloads of zeros, because type and CRC
// are not zero. For this reason, each sector has its own type byte. A bitmap in the
// commit record would itself be exposed to flipped bits.
//
// A lost write is detected. If sectors of an acknowledged write read as zeros, sectors
// of the next write follow in this or a later segment. They are not valid as parts of
// the lost write, because the start value of their CRC contains a different write
// number. The same check detects missing segments and segments from an older copy of
// the log. No write follows the last ones, so they need the rules of the next section.
//
// An incomplete write remains on disk, and the log continues in the next segment. The
// first write there has the number of the incomplete write, and its chain proves that
// the log before it is complete. The alternative is to overwrite the incomplete write
// with zeros, but this depends on a successful sync. If the sync fails and the process
// restarts, the page cache shows zeros. After a power failure, the old sectors can then
// reappear in front of new writes.
//
// For the same reason, Open writes the last write again and syncs it before it
// returns. After a failed sync or a killed process, its data may exist only in the page
// cache.
//
// # The end of the log
//
// The end record in DIR/end names a write that was durable before the record was written.
// The log overwrites and syncs it in Open, in Close, and after the first write of each
// segment, before Append returns. Other writes need no second sync. These are damage:
//
//   - The log ends before the recorded write. This detects a missing newest segment, and
//     any missing write after Close.
//   - The recorded segment is shorter than recorded. A crash cannot shorten a segment.
//   - The segments belong to another log than the record, or there is no segment.
//   - The segment with the last write, or a later one, has a length that no allocation
//     produces: less than four sectors, a part of a sector, or a written last sector. Every
//     write leaves that sector free. Only a first write is exempt, because the file can
//     grow for it, and a crash can undo this.
//
// The record is a lower bound. Write numbers never decrease and segments never shrink, so
// it stays true while a release that does not know the file appends, or removes segments.
// For the same reason, a full disk that prevents a new record is not an error.
//
// A missing or invalid record is not damage, because it is no evidence that a write is
// lost: releases up to 0.4.0 write none, and a crash can interrupt its creation. Only the
// last rule and the need for a segment then apply, and Open writes a new record.
//
// Two losses are not detected. After a crash, confirmed writes after the recorded one can
// read as zeros up to the end of a file that has kept its length; this looks like writes
// that never happened. And an older copy of the whole directory is a valid log.
//
// # Failures
//
// After the first failed write or sync, the log accepts no more writes. The kernel
// discards the affected pages, and the next sync may report success. Source: Rebello
// et al., "Can Applications Recover from fsync Failures?", USENIX ATC 2020.
//
// A full disk is not such a failure. The log allocates each segment before it is needed
// and therefore detects a full disk early; DiskFull reports it. The prepared segment
// and the reserve file remain usable. When both are full, Append returns ErrNoSpace.
//
// On copy-on-write file systems, a write to allocated blocks can also fail because the disk
// is full. The log then continues as after a crash: the next Append reads the files again.
//
// # Padding
//
// A write of one entry with 100 bytes uses 512 bytes. This has no extra cost, because
// the disk and the page cache write at least 4 KiB. In return, sectors with acknowledged
// data are never overwritten, except by Open, which writes the last write again with
// identical bytes.
package wal
