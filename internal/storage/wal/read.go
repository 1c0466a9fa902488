package wal

const (
	readBufferSize = 128 << 10
	// arenaSize is the size in bytes of a buffer that small log entries share when they are read.
	// This saves an allocation per entry.
	arenaSize = 64 << 10
)

// segmentRange is a range of entries that can be read from one segment without a gap.
type segmentRange struct {
	from        entryLocation
	end         uint64 // index of the first entry after the range
	truncations uint64 // entryIndex.truncations when the range was found
	segment     *segment
}

// Entries returns the entries from lo to hi-1. It returns at least one entry, and stops
// before the data exceeds maxBytes. The Data slices can share an allocation, which the
// caller owns.
//
// It returns ErrCompacted if lo is below FirstIndex, ErrUnavailable if hi-1 is above
// LastIndex, and a *CorruptError if the log is damaged.
func (l *Log) Entries(lo, hi uint64, maxBytes int64) ([]Entry, error) {
	if lo >= hi {
		return nil, nil
	}
	var buf []byte
	select {
	case buf = <-l.readBuffers:
	default:
		buf = make([]byte, readBufferSize)
	}
	defer func() {
		select {
		case l.readBuffers <- buf:
		default:
		}
	}()
	c := collector{bytesLeft: maxBytes}
	for truncations := uint64(0); lo < hi && !c.full; {
		part, err := l.locate(lo, hi)
		if err != nil {
			return nil, err
		}
		if len(c.entries) > 0 && part.truncations != truncations {
			// The entries read so far may have been replaced.
			_, _ = part.segment.release()
			lo = c.entries[0].Index
			c = collector{bytesLeft: maxBytes}
			continue
		}
		truncations = part.truncations
		err = c.read(part, lo, buf)
		_, closeErr := part.segment.release()
		if err == nil {
			err = closeErr
		}
		if err != nil {
			return nil, err
		}
		lo = part.end
	}
	return c.entries, nil
}

// locate finds a range of consecutive entries in one segment. The range includes index lo and ends
// before index hi. The caller must release the segment.
func (l *Log) locate(lo, hi uint64) (segmentRange, error) {
	l.mu.RLock()
	defer l.mu.RUnlock()
	x := &l.index
	switch {
	case l.closed:
		return segmentRange{}, ErrClosed
	case lo < x.first():
		return segmentRange{}, ErrCompacted
	case hi > x.last+1:
		return segmentRange{}, ErrUnavailable
	}
	k := x.locationBefore(lo)
	part := segmentRange{from: x.locations[k], end: hi, truncations: x.truncations, segment: x.locations[k].segment}
	for _, p := range x.locations[k+1:] {
		if p.index >= hi {
			break
		}
		if p.discontinuous {
			part.end = p.index
			break
		}
	}
	part.segment.refs.Add(1)
	return part, nil
}

type collector struct {
	entries   []Entry
	bytesLeft int64
	full      bool   // the next entry would exceed bytesLeft
	arena     []byte // unused rest of the buffer for the data of small entries
}

// read scans the given range of a segment file, and collects the log entries with an index >= lo.
func (c *collector) read(part segmentRange, lo uint64, buf []byte) error {
	s := newScanner(part.segment, buf)
	s.chainUnknown = true
	s.expectWrite(part.from.seq)
	if err := s.asCorrupt(s.loadSector(part.from.offset/payloadSize + 1)); err != nil {
		return err
	}
	s.payload = s.payload[part.from.offset%payloadSize:]
	for next, term := part.from.index, part.from.term; next < part.end; {
		r, err := s.nextRecord()
		if err != nil {
			return s.asCorrupt(err)
		}
		switch r.kind {
		case kindPosition:
			at := r.position()
			if at.Index != next {
				return s.corrupt("found entry %d instead of entry %d", at.Index, next)
			}
			term = at.Term
		case kindEntry:
			if err := c.readEntry(s, Entry{Index: next, Term: term, Type: r.entryType}, lo); err != nil || c.full {
				return err
			}
			next++
		case kindCommit:
			if err := s.asCorrupt(s.startWrite(s.seq+1, s.sector+1)); err != nil {
				return err
			}
		}
	}
	return nil
}

// readEntry reads the data of the log entry e from s, and appends e to c.entries. It skips an entry
// whose index is below lo.
func (c *collector) readEntry(s *scanner, e Entry, lo uint64) error {
	if e.Index < lo {
		return s.asCorrupt(s.skip())
	}
	n := int64(s.dataLeft)
	if len(c.entries) > 0 && n > c.bytesLeft {
		c.full = true
		return nil
	}
	if n > s.segment.size {
		return s.corrupt("entry %d has %d bytes, more than its segment", e.Index, n)
	}
	c.bytesLeft -= n
	e.Data = c.alloc(int(n))
	s.dataLeft = 0
	if err := s.read(e.Data); err != nil {
		return s.asCorrupt(err)
	}
	c.entries = append(c.entries, e)
	return nil
}

// asCorrupt converts errUnwritten to a CorruptError. Use it for sectors that the entryIndex refers
// to, because these sectors must have been written.
func (s *scanner) asCorrupt(err error) error {
	if err == errUnwritten {
		return s.corrupt("the sector is unwritten, but the log has data there")
	}
	return err
}

func (c *collector) alloc(n int) []byte {
	if n == 0 {
		return nil
	}
	if n > arenaSize/4 {
		return make([]byte, n)
	}
	if n > len(c.arena) {
		c.arena = make([]byte, arenaSize)
	}
	b := c.arena[:n:n]
	c.arena = c.arena[n:]
	return b
}
