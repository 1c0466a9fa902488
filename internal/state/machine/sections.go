package machine

import (
	"bufio"
	"encoding/binary"
	"fmt"
	"io"
	"math"
	"slices"
	"time"

	"github.com/concord-kv/concord/internal/state/auth"
	"github.com/concord-kv/concord/internal/state/lease"
	"github.com/concord-kv/concord/kv"
)

// sectionWriter writes all sections of a snapshot except the keys. After the first
// error, its methods do nothing.
type sectionWriter struct {
	w       *bufio.Writer
	version byte // format version of the snapshot
	buf     [binary.MaxVarintLen64]byte
	err     error
}

func (s *sectionWriter) raw(b string) {
	if s.err == nil {
		_, s.err = s.w.WriteString(b)
	}
}

func (s *sectionWriter) byte(b byte) {
	if s.err == nil {
		s.err = s.w.WriteByte(b)
	}
}

func (s *sectionWriter) uint(n uint64) {
	if s.err == nil {
		_, s.err = s.w.Write(s.buf[:binary.PutUvarint(s.buf[:], n)])
	}
}

func (s *sectionWriter) bytes(b []byte) {
	s.uint(uint64(len(b)))
	if s.err == nil {
		_, s.err = s.w.Write(b)
	}
}

func (s *sectionWriter) string(b string) {
	s.uint(uint64(len(b)))
	s.raw(b)
}

// sectionReader reads the sections of a snapshot. After the first error, it returns
// only zero values.
type sectionReader struct {
	r       *bufio.Reader
	version byte // format version of the snapshot
	err     error
}

func (s *sectionReader) failf(format string, args ...any) {
	if s.err == nil {
		s.err = fmt.Errorf(format, args...)
	}
}

func (s *sectionReader) byte() (b byte) {
	if s.err == nil {
		b, s.err = s.r.ReadByte()
	}
	return b
}

// startsWith reports whether the next byte equals tag. It does not consume that byte.
func (s *sectionReader) startsWith(tag byte) bool {
	next, err := s.r.Peek(1)
	return err == nil && next[0] == tag
}

func (s *sectionReader) uint() (n uint64) {
	if s.err == nil {
		n, s.err = binary.ReadUvarint(s.r)
	}
	if s.err != nil {
		return 0
	}
	return n
}

// atMost reads a number. A number greater than limit makes the snapshot invalid.
func (s *sectionReader) atMost(limit uint64) uint64 {
	n := s.uint()
	if n > limit {
		s.failf("invalid number %d: must be at most %d", n, limit)
		return 0
	}
	return n
}

// int reads a number of at most math.MaxInt64.
func (s *sectionReader) int() int64 { return int64(s.atMost(math.MaxInt64)) }

// take reads n bytes. In a damaged snapshot, n can be far too large. Therefore, the buffer grows in
// steps and never becomes much larger than the snapshot.
func (s *sectionReader) take(n uint64) (b []byte) {
	const step = 1 << 20
	for n > 0 && s.err == nil {
		part := min(n, step)
		b = slices.Grow(b, int(part))[:len(b)+int(part)]
		_, s.err = io.ReadFull(s.r, b[len(b)-int(part):])
		n -= part
	}
	if s.err != nil {
		return nil
	}
	return b
}

func (s *sectionReader) bytes(limit uint64) []byte { return s.take(s.atMost(limit)) }

func (s *sectionReader) repeat(limit uint64, read func()) {
	for n := s.atMost(limit); n > 0 && s.err == nil; n-- {
		read()
	}
}

func (a *appliedState) write(s *sectionWriter) {
	for _, n := range [...]uint64{uint64(a.index), uint64(a.term), uint64(a.time), uint64(a.hash), uint64(a.writtenBytes)} {
		s.uint(n)
	}
}

func (a *appliedState) read(s *sectionReader) {
	a.index = kv.Index(s.uint())
	a.term = kv.Term(s.uint())
	a.time = kv.Time(s.int())
	a.hash = runningHash(s.uint())
	a.writtenBytes = s.int()
}

func (h *revisionSamples) write(s *sectionWriter) {
	s.uint(uint64(len(h.list)))
	for _, x := range h.list {
		s.uint(uint64(x.time))
		s.uint(uint64(x.revision))
		s.uint(uint64(x.written))
	}
}

func (h *revisionSamples) read(s *sectionReader) {
	s.repeat(maxSamples, func() {
		h.list = append(h.list, revisionSample{time: kv.Time(s.int()), revision: kv.Revision(s.int()), written: s.int()})
	})
}

func (c *config) write(s *sectionWriter) {
	s.uint(uint64(c.cluster))
	s.uint(uint64(len(c.members)))
	for i := range c.members {
		s.bytes(appendMember(nil, &c.members[i]))
	}
	s.uint(uint64(len(c.removed)))
	for _, id := range c.removed {
		s.uint(uint64(id))
	}
	s.byte(boolByte(c.settings.LeaderReads))
	s.uint(uint64(c.settings.Retention.Milliseconds()))
	s.uint(uint64(c.settings.HistoryBytes))
	c.maintenance.write(s)
	s.uint(uint64(c.initialSize))
	s.byte(boolByte(c.settings.Autopilot))
	s.uint(uint64(c.settings.Voters))
	s.uint(uint64(c.settings.DeadAfter.Milliseconds()))
	s.uint(uint64(c.settings.Level))
	if s.version > level2Snapshot {
		s.uint(uint64(c.settings.RemoveAfter.Milliseconds()))
		s.string(c.settings.LeaderZone)
		c.membership.log.write(s)
	}
}

func (c *config) read(s *sectionReader) {
	c.cluster = kv.ClusterID(s.uint())
	s.repeat(maxMembers, func() {
		d := decoder{data: s.bytes(maxMemberBytes)}
		m := d.member()
		if err := d.end(); err != nil && s.err == nil {
			s.err = err
		}
		c.members = append(c.members, m)
	})
	s.repeat(math.MaxInt32, func() { c.removed = append(c.removed, kv.MemberID(s.uint())) })
	c.settings = DefaultSettings()
	c.settings.LeaderReads = s.byte() == 1
	c.settings.Retention = s.duration()
	c.settings.HistoryBytes = s.int()
	if s.version < 4 {
		s.bytes(maxVersionBytes) // a removed setting, which is always empty
	}
	if s.version >= 3 {
		c.maintenance.read(s)
	}
	if s.version >= 4 {
		c.initialSize = int(s.atMost(maxMembers))
		c.settings.Autopilot = s.byte() == 1
		c.settings.Voters = int(s.atMost(MaxVoters))
		c.settings.DeadAfter = s.duration()
		c.settings.Level = uint32(s.atMost(math.MaxUint32))
	}
	if s.version > level2Snapshot {
		c.settings.RemoveAfter = s.duration()
		c.settings.LeaderZone = string(s.bytes(kv.MaxZoneBytes))
		c.membership.log.read(s)
	}
	if !slices.IsSortedFunc(c.members, compareMembers) || !slices.IsSorted(c.removed) {
		s.failf("members are not sorted")
	}
}

// duration reads a duration in milliseconds.
func (s *sectionReader) duration() time.Duration {
	return time.Duration(s.atMost(uint64(kv.MaxTTL/time.Millisecond))) * time.Millisecond
}

func (c *stateSnapshot) readLeases(s *sectionReader) {
	if s.err == nil {
		c.leases, s.err = lease.Read(s.r)
	}
}

func (c *stateSnapshot) writeUploads(s *sectionWriter) {
	s.uint(uint64(len(c.uploads)))
	for i := range c.uploads {
		u := &c.uploads[i]
		s.raw(string(u.id[:]))
		s.uint(uint64(len(u.buf)))
		s.uint(uint64(u.lastPiece))
		s.uint(uint64(len(u.spans)))
		for _, part := range u.spans {
			s.uint(part.offset)
			s.bytes(part.data)
		}
	}
}

func (c *stateSnapshot) readUploads(s *sectionReader) {
	var all uploads
	s.repeat(MaxUploads, func() {
		var id UploadID
		copy(id[:], s.take(uint64(len(id))))
		total, lastPiece := s.atMost(MaxUploadBytes-all.reserved), kv.Time(s.int())
		s.repeat(MaxUploadBytes, func() {
			part := span{offset: s.uint(), data: s.bytes(total)}
			if s.err == nil {
				s.err = all.add(id, part, total, lastPiece)
			}
		})
	})
	for _, u := range all.list {
		c.uploads = append(c.uploads, *u)
	}
}

func (c *stateSnapshot) readAuth(s *sectionReader) {
	data := s.bytes(math.MaxInt32)
	if s.err == nil {
		c.access.tables, c.access.tokens, s.err = auth.Decode(data, s.version < 5)
	}
	if s.version > level2Snapshot {
		data = s.bytes(math.MaxInt32)
		if s.err == nil {
			s.err = c.access.tables.DecodeProvenances(data)
		}
	}
}
