package simulator

import (
	"fmt"

	"github.com/cespare/xxhash/v2"
	"go.etcd.io/raft/v3/raftpb"
)

func hashBytes(b []byte) uint64 { return xxhash.Sum64(b) }

// violation is the panic value that reports a violated invariant.
type violation struct{ message string }

func (v violation) Error() string { return v.message }

func violate(format string, args ...any) { panic(violation{fmt.Sprintf(format, args...)}) }

type entryID struct{ index, term uint64 }

// entryContent is what must be equal for all log entries with the same index and term. It includes
// the previous entry's term, so Raft's log matching property follows by induction.
type entryContent struct{ hash, previousTerm uint64 }

type voteID struct{ member, term uint64 }

type committedEntry struct{ hash, term uint64 }

// raftHistory records the events of all members. Each method records one event. It reports a
// violation if the event breaks Raft's safety properties (Ongaro, "Consensus: Bridging Theory and
// Practice", figure 3.2) or if two members have different states.
type raftHistory struct {
	leaders map[uint64]uint64 // by term
	votes   map[voteID]uint64
	entries map[entryID]entryContent
	// confChanges contains all entries with a configuration change, committed or not.
	confChanges map[entryID]*raftpb.ConfChangeV2
	// commits contains the last index that the leader of each term has committed.
	commits map[uint64]uint64

	// The following slices are indexed by log index; element 0 is unused. A zero hash or time means
	// that no member has applied the entry.
	committed    []committedEntry
	stateHashes  []uint64
	clusterTimes []int64
	resultHashes []uint64
}

func newRaftHistory() *raftHistory {
	return &raftHistory{
		leaders: map[uint64]uint64{}, votes: map[voteID]uint64{}, entries: map[entryID]entryContent{}, commits: map[uint64]uint64{},
		confChanges: map[entryID]*raftpb.ConfChangeV2{},
		committed:   make([]committedEntry, 1), stateHashes: make([]uint64, 1), clusterTimes: make([]int64, 1), resultHashes: make([]uint64, 1),
	}
}

// recordLeader records that a member is the leader of a term. It reports a violation if the term
// already has another leader. It returns true if this is the first call for the term.
func (h *raftHistory) recordLeader(member, term uint64) (first bool) {
	if other, ok := h.leaders[term]; ok {
		if other != member {
			violate("two leaders in term %d: %x and %x", term, other, member)
		}
		return false
	}
	h.leaders[term] = member
	return true
}

// recordVote records a durable vote. A member has one vote per term.
func (h *raftHistory) recordVote(member, term, candidate uint64) {
	b := voteID{member, term}
	if other, ok := h.votes[b]; ok && other != candidate {
		violate("member %x votes twice in term %d: for %x and for %x", member, term, other, candidate)
	}
	h.votes[b] = candidate
}

// recordEntry records that the log of a member contains an entry.
func (h *raftHistory) recordEntry(member uint64, s entryID, c entryContent) {
	if have, ok := h.entries[s]; !ok {
		h.entries[s] = c
	} else if have != c {
		violate("log matching: index %d of term %d differs at member %x (hash %x after term %d, other members: %x after term %d)",
			s.index, s.term, member, c.hash, c.previousTerm, have.hash, have.previousTerm)
	}
}

func (h *raftHistory) lastCommitted() uint64 { return uint64(len(h.committed) - 1) }

// committedBefore returns the highest index that was committed before the given term. The leader of
// that term must have this entry.
func (h *raftHistory) committedBefore(term uint64) (last uint64) {
	for t, index := range h.commits {
		// Count only earlier terms. With delayed votes, a member can win term 5 after term 6 has
		// already committed entries.
		if t < term {
			last = max(last, index)
		}
	}
	return last
}

// recordCommit records that a member considers an entry committed. It returns true if no member has
// committed this index before. Such a new index must directly follow the last committed index.
func (h *raftHistory) recordCommit(member uint64, s entryID) (first bool) {
	c, ok := h.entries[s]
	if !ok {
		violate("member %x commits index %d of term %d, which is in no log", member, s.index, s.term)
	}
	want := committedEntry{hash: c.hash, term: s.term}
	switch {
	case s.index <= h.lastCommitted():
		if h.committed[s.index] != want {
			violate("committed entry changed: index %d has term %d, but member %x has term %d",
				s.index, h.committed[s.index].term, member, s.term)
		}
		return false
	case s.index > h.lastCommitted()+1:
		violate("member %x commits index %d, but index %d is not committed", member, s.index, h.lastCommitted()+1)
	}
	h.committed = append(h.committed, want)
	h.stateHashes = append(h.stateHashes, 0)
	h.clusterTimes = append(h.clusterTimes, 0)
	h.resultHashes = append(h.resultHashes, 0)
	return true
}

// recordStateHash records the state hash of a member after it has applied the entry at index. The
// hash must be equal on all members and after restarts.
func (h *raftHistory) recordStateHash(member, index, state uint64) {
	if index > h.lastCommitted() {
		violate("member %x applied index %d, but the last committed index is %d", member, index, h.lastCommitted())
	}
	if have := h.stateHashes[index]; have == 0 {
		h.stateHashes[index] = state
	} else if have != state {
		violate("state at index %d differs: member %x has hash %016x, other members have %016x", index, member, state, have)
	}
}

// recordResults records a hash of the results of an entry's commands.
func (h *raftHistory) recordResults(member, index, results uint64) {
	if have := h.resultHashes[index]; have == 0 {
		h.resultHashes[index] = results
	} else if have != results {
		violate("results of index %d differ at member %x", index, member)
	}
}

// recordTime records the cluster's clock reading at a log entry, and checks that this clock has not
// gone backward.
func (h *raftHistory) recordTime(member, index uint64, now int64) {
	for i := index - 1; i > 0 && i+64 > index; i-- {
		if t := h.clusterTimes[i]; t != 0 {
			if t > now {
				violate("cluster time decreased from %d to %d at index %d (member %x)", t, now, index, member)
			}
			break
		}
	}
	h.clusterTimes[index] = now
}
