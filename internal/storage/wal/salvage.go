package wal

import (
	"errors"
	"os"

	"github.com/concord-kv/concord/internal/storage/vfs"
)

// EntriesAfter salvages the consecutive entries after the given position from a damaged log. It
// changes no file.
//
// It reads past damage, but stops at the first entry that cannot be proved to follow the previous
// one.
func EntriesAfter(fs vfs.FS, dir string, start Position) ([]Entry, error) {
	names, err := fs.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	s := salvage{start: start, buf: make([]byte, maxScanBuffer)}
	for _, name := range names { // sorted by name, and so by number
		if number, ok := parseSegmentName(name); ok {
			if err := s.readSegment(fs, segmentPath(dir, number)); err != nil {
				return nil, err
			}
		}
	}
	return s.entries, nil
}

// salvage collects the entries that can still be read from a damaged log.
type salvage struct {
	// Only entries after this position are collected.
	start   Position
	entries []Entry
	buf     []byte

	logID uint64 // of the first readable segment
	chain uint64 // after the last intact write
	// inSync is true while the next entry in the file is known to follow the entries collected so
	// far. Skipping a damaged write, for example, clears it.
	inSync bool
	// logCommit is the highest commit index found in the undamaged parts of the log.
	logCommit uint64
	// committed is how many of the salvaged log entries are known to be committed. These are
	// entries[:committed].
	committed uint64
	// replacedStart is true while the log's entry at the start index is replaced by one with a
	// different term than requested. No entries are salvaged meanwhile.
	replacedStart bool
}

// intactWrite is the content of a write whose checksums are valid.
type intactWrite struct {
	chainBefore uint64
	records     []intactRecord
	commit      uint64 // the highest commit index in the write; its record comes after the entries
}

// intactRecord is a record from a part of the log whose checksums are valid. Depending on its kind,
// it contains a log entry, a snapshot position (kindReset and kindSnapshot), or the commit index
// (kindState).
type intactRecord struct {
	kind byte
	Entry
}

func isDamage(err error) bool {
	_, corrupt := errors.AsType[*CorruptError](err)
	return corrupt || err == errUnwritten
}

func (s *salvage) readSegment(fs vfs.FS, path string) (err error) {
	seg, err := openSegment(fs, path, os.O_RDONLY)
	if isDamage(err) {
		return nil
	}
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, seg.file.Close()) }()
	if s.logID == 0 {
		s.logID = seg.header.log
	}
	if seg.header.log != s.logID {
		return nil
	}
	scan := newScanner(seg, s.buf)
	for number := int64(1); number < seg.sectors(); number++ {
		write, err := scan.readIntactWrite(number)
		if isDamage(err) {
			continue
		}
		if err != nil {
			return err
		}
		if write.chainBefore != s.chain {
			s.skipMissingWrites()
		}
		s.logCommit = max(s.logCommit, write.commit)
		for _, r := range write.records {
			s.add(r)
		}
		s.chain = scan.chain
		number = scan.sector
	}
	return nil
}

// readIntactWrite decodes the log write that starts at the sector with the given number. It works
// even if the earlier part of the log has not been read.
func (s *scanner) readIntactWrite(number int64) (w intactWrite, err error) {
	sector, err := s.sectors.sector(number)
	if err != nil {
		return w, err
	}
	if err := s.startWrite(writeNumberIn(sector), number); err != nil {
		return w, err
	}
	begin, err := s.nextRecord()
	if err != nil {
		return w, err
	}
	w.chainBefore = begin.chain()
	s.chain = w.chainBefore
	var next Position
	for {
		r, err := s.nextRecord()
		if err != nil {
			return w, err
		}
		switch r.kind {
		case kindCommit:
			return w, nil
		case kindPosition:
			next = r.position()
		case kindReset, kindSnapshot:
			at := r.position()
			w.records = append(w.records, intactRecord{kind: r.kind, Entry: Entry{Index: at.Index, Term: at.Term}})
		case kindState:
			commit := r.state().Commit
			w.records = append(w.records, intactRecord{kind: kindState, Entry: Entry{Index: commit}})
			w.commit = max(w.commit, commit)
		case kindEntry:
			e := Entry{Index: next.Index, Term: next.Term, Type: r.entryType, Data: make([]byte, s.dataLeft)}
			if err := s.read(e.Data); err != nil {
				return w, err
			}
			w.records = append(w.records, intactRecord{kind: kindEntry, Entry: e})
			next.Index++
		}
	}
}

// skipMissingWrites records that the scan has skipped a damaged or missing part of the log.
// Uncommitted entries read so far can no longer be trusted, because the skipped part may have
// replaced them.
func (s *salvage) skipMissingWrites() {
	s.inSync = false
	if s.logCommit < s.start.Index {
		s.replacedStart = false
	}
}

func (s *salvage) add(r intactRecord) {
	isStart := Position{Index: r.Index, Term: r.Term} == s.start
	switch {
	case r.kind == kindState:
		s.addCommit(r.Index)
	case r.kind == kindSnapshot:
		// A snapshot at the requested start position proves that this log contained that very
		// entry. So the next entry can be trusted, whatever its term.
		if isStart && len(s.entries) == 0 {
			s.inSync = true
		}
	case isStart:
		s.keep(0)
		s.inSync = true
		s.replacedStart = false
	case r.Index <= s.start.Index: // the record replaces start and all later entries
		s.keep(0)
		s.inSync = false
		s.replacedStart = r.Index == s.start.Index
	case r.kind == kindEntry:
		s.addEntry(r.Entry)
	default: // a reset after start
		s.addReset(r.Entry)
	}
}

// addReset handles a record that says that a snapshot has replaced the log. The argument is the
// snapshot's position, which must be after s.start.
func (s *salvage) addReset(at Entry) {
	count := at.Index - s.start.Index
	s.inSync = false
	switch {
	case count > uint64(len(s.entries)): // the snapshot is after all collected entries
	case s.entries[count-1].Term == at.Term:
		s.keep(count)
		s.inSync = true
	default:
		s.keep(count - 1)
	}
}

// keep truncates s.entries, the log entries salvaged so far, to the given length. Call it when a
// later write in the log has replaced the rest.
func (s *salvage) keep(count uint64) {
	s.entries = s.entries[:count]
	s.committed = min(s.committed, count)
}

func (s *salvage) addCommit(index uint64) {
	if s.inSync && index > s.start.Index {
		s.committed = max(s.committed, min(index-s.start.Index, uint64(len(s.entries))))
	}
}

func (s *salvage) addEntry(e Entry) {
	before := e.Index - s.start.Index - 1 // number of entries between start and e
	if s.replacedStart || before > uint64(len(s.entries)) {
		s.inSync = false
		return
	}
	s.keep(before)
	previousTerm := s.start.Term
	if before > 0 {
		previousTerm = s.entries[before-1].Term
	}
	// Append the entry only if the previous entry is still valid; a damaged part of the log might
	// have overwritten it. It is valid if it is committed, or if the same leader created both
	// entries.
	sameLeader := e.Term == previousTerm
	followsCommitted := before == s.committed && e.Index-1 <= s.logCommit
	if s.inSync || sameLeader || followsCommitted {
		s.entries = append(s.entries, e)
		s.inSync = true
	}
}
