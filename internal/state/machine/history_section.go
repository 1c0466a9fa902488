package machine

import (
	"encoding/binary"

	"github.com/concord-kv/concord/kv"
)

// The bits in the first byte of an encoded [History].
const (
	storedEnabled = 1 << iota
	storedLosses
)

// append encodes h for a snapshot. Each list starts with its length:
//
//	flags (1 byte), MaxAge, MaxBytes, ID, Start, Started, PurgeCount, Forgotten
//	list of excluded prefixes
//	list of purges (Key, End, Revision)
//	list of losses (After, Next, Since, Until), omitted if empty
func (h *History) append(dst []byte) []byte {
	dst = append(dst, boolByte(h.Enabled)*storedEnabled|boolByte(len(h.Losses) > 0)*storedLosses)
	for _, n := range [...]uint64{
		milliseconds(h.MaxAge), uint64(h.MaxBytes), h.ID, uint64(h.Start), uint64(h.Started), h.PurgeCount, uint64(h.Forgotten),
		uint64(len(h.Exclude)),
	} {
		dst = binary.AppendUvarint(dst, n)
	}
	for _, prefix := range h.Exclude {
		dst = appendBytes(dst, prefix)
	}
	dst = binary.AppendUvarint(dst, uint64(len(h.Purges)))
	for _, p := range h.Purges {
		dst = binary.AppendUvarint(appendBytes(appendBytes(dst, p.Key), p.End), uint64(p.Revision))
	}
	if len(h.Losses) > 0 {
		dst = binary.AppendUvarint(dst, uint64(len(h.Losses)))
	}
	for _, l := range h.Losses {
		for _, n := range [...]int64{int64(l.After), int64(l.Next), l.Since, l.Until} {
			dst = binary.AppendUvarint(dst, uint64(n))
		}
	}
	return dst
}

func (c *stateSnapshot) writeJournal(s *sectionWriter) {
	s.raw(string(c.config.history.append(nil)))
	s.uint(uint64(c.wall))
	s.marks(c.last[:QuotaMain])
}

func (s *sectionWriter) marks(marks []Mark) {
	for _, k := range marks {
		for _, n := range [...]uint64{k.Seq, uint64(k.Revision), uint64(k.Wall), uint64(k.Time)} {
			s.uint(n)
		}
	}
}

func (c *stateSnapshot) readJournal(s *sectionReader) {
	h, bits := new(History), s.byte()
	h.Enabled = bits&storedEnabled != 0
	h.MaxAge = s.duration()
	h.MaxBytes = s.int()
	h.ID = s.uint()
	h.Start = kv.Revision(s.int())
	h.Started = s.int()
	h.PurgeCount = s.uint()
	h.Forgotten = kv.Revision(s.int())
	s.repeat(kv.MaxHistoryExcludes, func() { h.Exclude = append(h.Exclude, string(s.bytes(kv.MaxHistoryPrefix))) })
	s.repeat(maxPurges, func() {
		h.Purges = append(h.Purges, Purge{Key: s.bytes(maxKeyBytes), End: s.bytes(maxKeyBytes), Revision: kv.Revision(s.int())})
	})
	if bits&storedLosses != 0 {
		s.repeat(maxLosses, func() {
			h.Losses = append(h.Losses, Loss{After: kv.Revision(s.int()), Next: kv.Revision(s.int()), Since: s.int(), Until: s.int()})
		})
	}
	c.config.history = h
	c.wall = s.int()
	c.last = h.firstMarks()
	s.marks(c.last[:QuotaMain])
}

func (s *sectionReader) marks(marks []Mark) {
	for i := range marks {
		marks[i] = Mark{Seq: s.uint(), Revision: kv.Revision(s.int()), Wall: s.int(), Time: kv.Time(s.int())}
	}
}
