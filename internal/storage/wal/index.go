package wal

import (
	"slices"
	"sort"
)

// locationSpacing is the minimum distance between two entryLocations of a segment, in
// bytes. Each location uses 40 bytes of memory.
const locationSpacing = 32 << 10

// entryLocation is the position of a log entry in a segment. The method Log.Entries uses these
// positions as starting points for reading.
type entryLocation struct {
	index, term uint64
	segment     *segment
	offset      int64  // in the payload of the segment
	seq         uint64 // number of the write that contains the entry
	// discontinuous is true unless the log entry with the previous index is stored directly before
	// this entry, in the same file.
	discontinuous bool
}

// termRun is a sequence of entries with the same term, starting at index.
type termRun struct{ index, term uint64 }

// entryIndex finds the position of a log entry in the segment files.
type entryIndex struct {
	base          Position // position before the first entry
	last          uint64   // index of the last entry
	lowestFound   uint64   // recovery has found all entries from this index on
	oldestSegment uint64   // number of the first segment that is needed
	state         State
	snapshot      Position
	termRuns      []termRun       // in index order; neighbors have different terms
	locations     []entryLocation // in index order; the first one is at or before the first entry
	truncations   uint64          // number of times that entries were replaced or dropped
}

// op describes how one log record changes an entryIndex. Both Append and recovery use it. The
// change is applied only when the record is durable.
type op struct {
	// kind is the kind of the log record. It selects the fields that are used.
	kind byte
	// The meaning of this field depends on the record's kind:
	//   - kindBase, kindReset, kindPosition, kindSnapshot: the Raft index and term in the record.
	//   - kindCommit: Index is the new last index of the log.
	position      Position
	oldestSegment uint64        // for kindBase
	state         State         // for kindState
	location      entryLocation // for kindEntry
}

func (x *entryIndex) first() uint64 { return x.base.Index + 1 }

func (x *entryIndex) apply(ops []op) {
	for i := range ops {
		o := &ops[i]
		switch o.kind {
		case kindBase:
			x.dropThrough(o.position)
			x.oldestSegment = o.oldestSegment
		case kindReset:
			x.snapshot = o.position
			x.base = o.position
			x.last = o.position.Index
			x.lowestFound = o.position.Index + 1
			x.termRuns = nil
			x.locations = nil
			x.truncations++
		case kindPosition:
			x.startEntries(o.position.Index, o.position.Term)
		case kindEntry:
			x.locations = append(x.locations, o.location)
		case kindCommit:
			x.last = o.position.Index
		case kindSnapshot:
			x.snapshot = o.position
		case kindState:
			x.state = o.state
		}
	}
}

// startEntries records that new entries with the given term start at index i. They
// replace all old entries from index i on.
func (x *entryIndex) startEntries(i, term uint64) {
	if i <= x.last {
		x.locations = x.locations[:sort.Search(len(x.locations), func(k int) bool { return x.locations[k].index >= i })]
		x.termRuns = x.termRuns[:sort.Search(len(x.termRuns), func(k int) bool { return x.termRuns[k].index >= i })]
		x.last = i - 1
		x.truncations++
	}
	x.lowestFound = min(x.lowestFound, i)
	if n := len(x.termRuns); n == 0 || x.termRuns[n-1].term != term {
		x.termRuns = append(x.termRuns, termRun{index: i, term: term})
	}
}

// dropThrough removes from x all log entries up to and including the one at the position base.
func (x *entryIndex) dropThrough(base Position) {
	if base.Index <= x.base.Index {
		return
	}
	x.base = base
	x.last = max(x.last, base.Index)
	if k := x.locationBefore(x.first()); k > 0 {
		x.locations = slices.Delete(x.locations, 0, k)
	}
	k := sort.Search(len(x.termRuns), func(k int) bool { return x.termRuns[k].index > x.first() })
	if k > 1 {
		x.termRuns = slices.Delete(x.termRuns, 0, k-1)
	}
}

// locationBefore finds a starting point for reading log entry i from disk. It returns the slice
// index of the last element of x.locations whose log index is at most i, or -1 if there is none.
func (x *entryIndex) locationBefore(i uint64) int {
	return sort.Search(len(x.locations), func(k int) bool { return x.locations[k].index > i }) - 1
}

func (x *entryIndex) term(i uint64) (uint64, error) {
	switch {
	case i == x.base.Index:
		return x.base.Term, nil
	case i == x.snapshot.Index:
		return x.snapshot.Term, nil
	case i < x.base.Index:
		return 0, ErrCompacted
	case i > x.last:
		return 0, ErrUnavailable
	}
	k := sort.Search(len(x.termRuns), func(k int) bool { return x.termRuns[k].index > i })
	return x.termRuns[k-1].term, nil
}

// countRemovable returns how many of the oldest segments can be removed. All entries with index >=
// first must be kept. The last segment is never removed.
func (x *entryIndex) countRemovable(segs []*segment, first uint64) int {
	n := 0
	for n < len(segs)-1 {
		// Find the index of the first log entry that is stored in a later segment than segs[n].
		end := x.last + 1
		for _, p := range x.locations {
			if p.segment.header.number > segs[n].header.number {
				end = p.index
				break
			}
		}
		if end > first {
			break
		}
		n++
	}
	return n
}
