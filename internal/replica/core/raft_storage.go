package core

import (
	"cmp"
	"fmt"
	"slices"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/concord-kv/concord/internal/storage/raftlog"
)

// raftStorage implements raft.Storage. It reads the durable log through a LogReader,
// and caches the most recent entries in memory.
type raftStorage struct {
	log  LogReader
	conf *raftpb.ConfState // configuration at the start of the process
	// startCommit is the highest index that was known to be committed at the start of the process.
	startCommit uint64

	// first is the index of the first entry that raft may read. prevTerm is the term of
	// the entry before it.
	first, prevTerm uint64
	last            uint64

	// cache[head:] contains the newest entries of the log. It always contains the last one, even if
	// that entry is larger than maxBytes.
	cache    []*raftpb.Entry
	head     int
	bytes    int64 // size of cache[head:]
	maxBytes int64

	// written is the number of bytes appended to the log since the process started. samples
	// contains earlier values of this counter, sorted by log index.
	written int64
	samples []sizeSample

	// snapshot is the newest snapshot on disk whose index is at most the last log index.
	snapshot SnapshotInfo
	// lacksMember reports whether a current member is missing from the given configuration. The
	// missing member would reject a snapshot that has this configuration.
	lacksMember func(*raftpb.ConfState) bool
	// snapshotRequested is true if a follower needs a newer snapshot than the one on disk.
	snapshotRequested bool
	// returnsOneEntry makes Entries act as if maxBytes were 0; see Core.stepRationed.
	returnsOneEntry bool
}

func newStorage(log LogReader, s SnapshotInfo, cacheBytes int64) (*raftStorage, error) {
	st := &raftStorage{log: log, conf: s.ConfState, snapshot: s, maxBytes: cacheBytes}
	if st.conf == nil {
		st.conf = &raftpb.ConfState{}
	}
	first, last := log.FirstIndex(), log.LastIndex()
	switch {
	case first > s.Index+1 || last < s.Index:
		return nil, fmt.Errorf("replica: log and snapshot do not match: the log has entries %d to %d, the snapshot has index %d",
			first, last, s.Index)
	case first == s.Index+1:
		st.first = first
		st.prevTerm = s.Term
	default: // of the entry at first, only the term is used
		term, err := log.Term(first)
		if err != nil {
			return nil, fmt.Errorf("cannot read the term of log entry %d: %w", first, err)
		}
		st.first = first + 1
		st.prevTerm = term
	}
	st.last = last
	commit, err := provenCommit(log, s.Index)
	if err != nil {
		return nil, err
	}
	st.startCommit = commit
	return st, nil
}

// provenCommit returns the highest index that the disk proves to be committed. The stored commit
// index can be lower.
//
// A leader appends a configuration change only after it has applied the previous one, so all
// changes in the log except the last are committed. A member must apply them before it campaigns.
// Otherwise its configuration could be two changes old, and a majority of those voters could elect
// it while a majority of the current voters commits other entries.
func provenCommit(log LogReader, snapshot uint64) (uint64, error) {
	const readBytes = 1 << 20
	commit, last := max(log.State().Commit, snapshot), log.LastIndex()
	if commit > last {
		return 0, fmt.Errorf("replica: the log ends at entry %d, but its commit index is %d", last, commit)
	}
	var lastChange uint64
	for next := commit + 1; next <= last; {
		entries, err := log.Entries(next, last+1, readBytes)
		if err != nil {
			return 0, fmt.Errorf("cannot read log entry %d: %w", next, err)
		}
		for _, e := range entries {
			if raftpb.EntryType(e.Type) != raftpb.EntryNormal {
				commit = max(commit, lastChange)
				lastChange = e.Index
			}
		}
		next += uint64(len(entries))
	}
	return commit, nil
}

func (s *raftStorage) InitialState() (*raftpb.HardState, *raftpb.ConfState, error) {
	st := s.log.State()
	if st == (raftlog.HardState{}) && s.snapshot.Index == 0 {
		return nil, s.conf, nil
	}
	term := max(st.Term, s.snapshot.Term)
	return &raftpb.HardState{Term: new(term), Vote: new(st.Vote), Commit: new(s.startCommit)}, s.conf, nil
}

func (s *raftStorage) FirstIndex() (uint64, error) { return s.first, nil }

func (s *raftStorage) LastIndex() (uint64, error) { return s.last, nil }

func (s *raftStorage) cacheFirst() uint64 { return s.last + 1 - uint64(len(s.cache)-s.head) }

func (s *raftStorage) Term(i uint64) (uint64, error) {
	switch first := s.cacheFirst(); {
	case i+1 == s.first:
		return s.prevTerm, nil
	case i < s.first:
		return 0, raft.ErrCompacted
	case i > s.last:
		return 0, raft.ErrUnavailable
	case i >= first:
		return s.cache[s.head+int(i-first)].GetTerm(), nil
	}
	return s.log.Term(i)
}

func (s *raftStorage) Entries(lo, hi, maxBytes uint64) ([]*raftpb.Entry, error) {
	switch {
	case lo < s.first:
		return nil, raft.ErrCompacted
	case hi > s.last+1 || lo >= hi:
		return nil, raft.ErrUnavailable
	}
	if s.returnsOneEntry {
		maxBytes = 0
	}
	first := s.cacheFirst()
	if lo >= first {
		ents := s.cache[s.head+int(lo-first) : s.head+int(hi-first)]
		size := uint64(0)
		for i, e := range ents {
			size += entryBytes(e)
			if size > maxBytes && i > 0 {
				ents = ents[:i]
				break
			}
		}
		return ents[:len(ents):len(ents)], nil
	}
	read, err := s.log.Entries(lo, min(hi, first), int64(min(maxBytes, 1<<40)))
	if err != nil {
		return nil, err
	}
	ents := make([]*raftpb.Entry, len(read))
	for i := range read {
		e := &read[i]
		ents[i] = &raftpb.Entry{Index: &e.Index, Term: &e.Term, Type: raftpb.EntryType(e.Type).Enum(), Data: e.Data}
	}
	return ents, nil
}

func (s *raftStorage) Snapshot() (*raftpb.Snapshot, error) {
	if s.snapshot.Index == 0 || s.lacksMember(s.snapshot.ConfState) {
		s.snapshotRequested = true
		return nil, raft.ErrSnapshotTemporarilyUnavailable
	}
	return raftSnapshot(s.snapshot), nil
}

func raftSnapshot(s SnapshotInfo) *raftpb.Snapshot {
	return &raftpb.Snapshot{Metadata: &raftpb.SnapshotMetadata{ConfState: s.ConfState, Index: new(s.Index), Term: new(s.Term)}}
}

// append adds durable entries. They replace entries with the same index.
func (s *raftStorage) append(ents []*raftpb.Entry) {
	if len(ents) == 0 {
		return
	}
	from := ents[0].GetIndex()
	if from > s.last+1 || from < s.first {
		panic(fmt.Sprintf("replica: append entry %d to a log with entries %d to %d", from, s.first, s.last))
	}
	if first := s.cacheFirst(); from < first {
		s.dropCache()
	} else if from <= s.last {
		cut := s.head + int(from-first)
		for _, e := range s.cache[cut:] {
			s.bytes -= int64(entryBytes(e))
		}
		// Callers of Entries may still use this array. Limit the capacity, so that append copies
		// the array.
		s.cache = s.cache[:cut:cut]
	}
	for n := len(s.samples); n > 0 && s.samples[n-1].index >= from; n-- {
		s.samples = s.samples[: n-1 : n-1]
	}
	if n := len(s.samples); n == 0 || s.written-s.samples[n-1].written >= 64<<10 {
		s.samples = append(s.samples, sizeSample{index: from, written: s.written})
	}
	s.cache = append(s.cache, ents...)
	s.last = ents[len(ents)-1].GetIndex()
	for _, e := range ents {
		s.bytes += int64(entryBytes(e))
		s.written += int64(entryBytes(e))
	}
	s.evict()
}

func (s *raftStorage) dropCache() {
	s.cache = nil
	s.head = 0
	s.bytes = 0
}

// mustEvictOldest reports whether the oldest entry must leave the cache. This is the case if the
// cache is too large, or if the log no longer has that entry.
func (s *raftStorage) mustEvictOldest() bool {
	cached := len(s.cache) - s.head
	tooLarge := cached > 1 && s.bytes > s.maxBytes
	compacted := cached > 0 && s.cacheFirst() < s.first
	return tooLarge || compacted
}

func (s *raftStorage) evict() {
	for s.mustEvictOldest() {
		s.bytes -= int64(entryBytes(s.cache[s.head]))
		s.head++
	}
	if s.head > len(s.cache)/8 { // the array keeps the evicted entries in memory
		// Copy the remaining entries to a new array. Shifting them in place would corrupt the
		// slices that Entries() has returned.
		s.cache = append(make([]*raftpb.Entry, 0, 2*(len(s.cache)-s.head)), s.cache[s.head:]...)
		s.head = 0
	}
}

// emptyCache removes all entries except the last one from the cache.
func (s *raftStorage) emptyCache() {
	if n := len(s.cache); n > s.head {
		last := s.cache[n-1]
		s.cache = []*raftpb.Entry{last}
		s.head = 0
		s.bytes = int64(entryBytes(last))
	}
}

// reset makes the log empty. The next entry will be the one after the position p.
func (s *raftStorage) reset(p raftlog.Position) {
	s.first = p.Index + 1
	s.prevTerm = p.Term
	s.last = p.Index
	s.dropCache()
	s.samples = nil
}

// compact discards the entries before i.
func (s *raftStorage) compact(i uint64) error {
	if i <= s.first {
		return nil
	}
	term, err := s.Term(i - 1)
	if err != nil {
		return err
	}
	s.first = i
	s.prevTerm = term
	s.evict()
	n := 0
	for n < len(s.samples)-1 && s.samples[n+1].index <= i {
		n++
	}
	s.samples = append([]sizeSample(nil), s.samples[n:]...)
	return nil
}

// sizeSample records how many bytes had been written to the log before the entry with the given
// index.
type sizeSample struct {
	index   uint64
	written int64
}

// bytesFrom returns the approximate total size of the log entries with index >= i. It counts only
// entries that were written since this process started.
func (s *raftStorage) bytesFrom(i uint64) int64 {
	n, _ := slices.BinarySearchFunc(s.samples, i, func(a sizeSample, i uint64) int { return cmp.Compare(a.index, i+1) })
	if n == 0 {
		return s.written
	}
	return s.written - s.samples[n-1].written
}

// entryBytes returns the approximate size of an entry in a message or on disk.
func entryBytes(e *raftpb.Entry) uint64 { return uint64(len(e.GetData())) + 32 }
