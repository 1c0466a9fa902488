package machine

import (
	"cmp"
	"slices"

	"github.com/concord-kv/concord/kv"
)

// write writes the request results to a snapshot, least recently active client first. This order is
// the same on all members. r must come from [requestResults.copy], so that entries can be applied
// concurrently.
func (r *requestResults) write(s *sectionWriter) {
	windows := slices.Clone(r.windows[1:])
	slices.SortFunc(windows, func(a, b *window) int { return cmp.Compare(a.updateNumber, b.updateNumber) })
	s.uint(uint64(len(windows)))
	for _, w := range windows {
		w.write(s)
	}
}

func (w *window) write(s *sectionWriter) {
	s.raw(string(w.id[:]))
	s.uint(w.floor)
	s.uint(w.highest)
	s.uint(uint64(w.lastUpdate))
	s.uint(uint64(len(w.slots)))
	results := uint64(0)
	for i := range w.slots {
		if w.slots[i].seq != 0 {
			results++
		}
	}
	s.uint(results)
	for i := range w.slots {
		if e := &w.slots[i]; e.seq != 0 {
			s.uint(e.seq)
			s.uint(uint64(e.time))
			s.string(e.data())
		}
	}
}

// read loads the saved request results from a snapshot into r, which must be empty. Its memory use
// is at most r.maxBytes plus the size of the snapshot data.
func (r *requestResults) read(s *sectionReader) {
	s.repeat(uint64(r.maxClients), func() {
		w := &window{}
		w.read(s, r.maxBytes-r.bytes)
		if s.err == nil && !r.appendRestored(w) {
			s.failf("client %x is a duplicate, out of order, or above the size limit", w.id)
		}
	})
}

// appendRestored adds w, the saved request results of one client, while a snapshot is loaded. Call
// it for each client, from the least to the most recently active. It returns false if w is out of
// order or a duplicate, or if the total size exceeds r.maxBytes.
func (r *requestResults) appendRestored(w *window) bool {
	newest := r.windows[r.ring[0].older]
	_, duplicate := r.byID[w.id]
	outOfOrder := newest != nil && newest.lastUpdate > w.lastUpdate
	emptyAfterResults := r.oldestWithResults != 0 && len(w.slots) == 0 // clients without results come first in the ring
	if duplicate || outOfOrder || emptyAfterResults {
		return false
	}
	r.recorded++
	w.updateNumber = r.recorded
	r.bytes += w.bytes
	r.moveToNewest(r.appendWindow(w))
	if len(w.slots) == 0 {
		r.oldestWithResults = 0
	}
	return r.bytes <= r.maxBytes
}

// read restores one client's results from a snapshot. maxBytes limits the memory of w.slots.
func (w *window) read(s *sectionReader, maxBytes int64) {
	copy(w.id[:], s.take(uint64(len(w.id))))
	w.floor = s.uint()
	w.highest = s.uint()
	w.lastUpdate = kv.Time(s.int())
	n := s.atMost(windowSlots)
	w.bytes = int64(n) * slotBytes
	validSlots := n&(n-1) == 0 && w.bytes <= maxBytes // the number is 0 or a power of two
	validRange := w.floor <= w.highest && w.highest-w.floor <= windowSlots
	lacksSlots := n == 0 && w.floor != w.highest
	if !validSlots || !validRange || lacksSlots {
		s.failf("client %x has invalid results: %d slots for requests %d to %d", w.id, n, w.floor, w.highest)
		return
	}
	if n > 0 {
		w.slots = make([]slot, n)
	}
	s.repeat(n, func() {
		seq := s.uint()
		time := kv.Time(s.int())
		data := s.bytes(maxResultBytes)
		if s.err != nil {
			return
		}
		validSeq := seq != 0 && seq <= w.highest
		if !validSeq || time > w.lastUpdate || w.slot(seq).seq != 0 {
			s.failf("client %x has an invalid result for request %d", w.id, seq)
			return
		}
		w.put(seq, time, data)
	})
}
