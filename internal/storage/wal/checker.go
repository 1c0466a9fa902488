package wal

// writeChecker checks that the records of one write correctly continue the write-ahead log. It also
// turns each record into updates ([op]) for the in-memory index of log entries.
type writeChecker struct {
	scanner *scanner
	// The log contains the entries with base < index <= last. Both bounds are updated as each
	// record of the write is checked.
	base, last uint64
	// nextIndex and nextTerm are the index and the term of the next log entry. nextIndex is 0 if
	// they are unknown. In that case, a WAL record with the index and the term must come before the
	// next entry.
	nextIndex, nextTerm uint64
	lastPending         bool   // last has changed, and no op contains it yet
	lastLocation        int64  // as in segment
	discontinuous       bool   // the next entry replaces existing entries
	lowest, highest     uint64 // lowest and highest index in this write
}

// endEntries appends to ops an update of the log's last index, if w has checked new log entries
// since the previous such update.
func (w *writeChecker) endEntries(ops []op) []op {
	if w.lastPending {
		ops = append(ops, op{kind: kindCommit, position: Position{Index: w.last}})
		w.lastPending = false
	}
	return ops
}

// add validates r, the next record of a log write that is being read back from disk. It appends to
// ops the changes that r makes to the log.
func (w *writeChecker) add(r record, ops []op) ([]op, error) {
	s := w.scanner
	at := r.position()
	switch r.kind {
	case kindEntry:
		return w.addEntry(r, ops)
	case kindPosition:
		ops = w.endEntries(ops)
		if at.Index <= w.base || at.Index > w.last+1 {
			return ops, s.corrupt("entry %d does not follow entries %d to %d", at.Index, w.base+1, w.last)
		}
		if at.Index != w.last+1 {
			w.discontinuous = true
		}
		w.nextIndex = at.Index
		w.nextTerm = at.Term
		w.last = at.Index - 1
		return append(ops, op{kind: kindPosition, position: at}), nil
	case kindReset:
		ops = w.endEntries(ops)
		w.base = at.Index
		w.last = at.Index
		w.nextIndex = 0
		w.lastLocation = -1
		return append(ops, op{kind: kindReset, position: at}), nil
	case kindBase:
		ops = w.endEntries(ops)
		baseInLog := at.Index >= w.base && at.Index <= w.last
		if r.lastIndex() != w.last || !baseInLog {
			return ops, s.corrupt("the log should end at entry %d here, but it contains entries %d to %d", r.lastIndex(), w.base+1, w.last)
		}
		w.base = at.Index
		return append(ops, op{kind: kindBase, position: at, oldestSegment: r.oldestSegment()}), nil
	case kindSnapshot:
		return append(ops, op{kind: kindSnapshot, position: at}), nil
	case kindState:
		return append(ops, op{kind: kindState, state: r.state()}), nil
	}
	return ops, s.corrupt("unexpected record of kind %d inside a write", r.kind)
}

// addEntry checks a WAL record that contains a Raft log entry. It does not decode the entry's data.
func (w *writeChecker) addEntry(r record, ops []op) ([]op, error) {
	s := w.scanner
	if w.nextIndex == 0 {
		return ops, s.corrupt("an entry has no position record")
	}
	discontinuous := w.discontinuous || w.lastLocation < 0
	// Record the file location of only some entries, to keep the in-memory index small.
	if discontinuous || r.offset-w.lastLocation >= locationSpacing {
		ops = append(ops, op{kind: kindEntry, location: entryLocation{
			index: w.nextIndex, term: w.nextTerm, segment: s.segment, offset: r.offset, seq: s.seq, discontinuous: discontinuous}})
		w.lastLocation = r.offset
	}
	if w.highest == 0 || w.nextIndex < w.lowest {
		w.lowest = w.nextIndex
	}
	w.highest = max(w.highest, w.nextIndex)
	w.last = w.nextIndex
	w.lastPending = true
	w.discontinuous = false
	w.nextIndex++
	return ops, s.skip()
}
