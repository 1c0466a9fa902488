package machine

import (
	"encoding/binary"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/concord-kv/concord/kv"
)

// The commands of the history need cluster level 2:
//
//	history = wall bits [enabled (1 byte)] [maxAge] [maxBytes] n prefix… n prefix…     removed, then added prefixes
//	purge   = key end
//
// wall is the time of the proposer. It is used if no entry has had a wall-clock time yet.
const (
	historyEnabled = 1 << iota
	historyMaxAge
	historyMaxBytes
	historyNewer // the first unknown bit
)

// HistoryLevel is the cluster level that the history needs.
const HistoryLevel = 2

// History is the replicated description of the journal. It is immutable; a change replaces it.
type History struct {
	kv.HistorySettings
	// ID changes whenever the history starts again. Records with different IDs must not be mixed.
	ID uint64
	// Start is the revision, and Started the wall-clock time in milliseconds, at which the history started.
	// Started is 0 until an entry has had a wall-clock time.
	Start   kv.Revision
	Started int64
	// Purges contains the newest purges, oldest first. PurgeCount is the number of all purges, and Forgotten is the
	// revision of the newest purge that is no longer in the list.
	Purges     []Purge
	PurgeCount uint64
	Forgotten  kv.Revision
	// Losses contains an element for each recovery that has removed members, oldest first.
	Losses []Loss
	// Quotas contains the periods of all quotas since the start, oldest first.
	Quotas []QuotaPeriod
}

// Loss is a period in which members that no longer exist may have changed keys. The cluster has skipped from the
// revision After to the revision Next, which can be equal. Since and Until are wall-clock times in milliseconds.
type Loss struct {
	After, Next  kv.Revision
	Since, Until int64
}

// maxLosses limits [History.Losses]. Beyond it, the two oldest are merged.
const maxLosses = 64

// Purge removes the values of a range of keys from the records up to Revision.
type Purge struct {
	Key, End []byte
	Revision kv.Revision
}

// Limits of [History.Purges].
const (
	maxPurges     = 1024
	maxPurgeBytes = 1 << 20
)

// PurgesAfter returns the purges that follow the first count ones. If some of them are no longer known, complete
// is false, and the records up to h.Forgotten must be discarded.
func (h *History) PurgesAfter(count uint64) (purges []Purge, complete bool) {
	if count >= h.PurgeCount {
		return nil, true
	}
	if n := h.PurgeCount - count; n <= uint64(len(h.Purges)) {
		return h.Purges[len(h.Purges)-int(n):], true
	}
	return h.Purges, false
}

// Excludes reports whether the values of key are not recorded.
func (h *History) Excludes(key []byte) bool {
	for _, prefix := range h.Exclude {
		if len(key) >= len(prefix) && string(key[:len(prefix)]) == prefix {
			return true
		}
	}
	return false
}

func defaultHistory() *History {
	return &History{HistorySettings: kv.HistorySettings{MaxAge: kv.DefaultHistoryAge, MaxBytes: kv.DefaultHistoryBytes}}
}

// History returns the current description of the journal. The caller must not modify it.
func (m *Machine) History() *History { return m.config.Load().history }

// EnableHistory makes history a part of the initial state of a new cluster. Call it before [Machine.Bootstrap].
func (m *Machine) EnableHistory() {
	c := *m.config.Load()
	c.settings.Level, c.history = max(c.settings.Level, HistoryLevel), defaultHistory()
	c.history.Enabled = true
	m.setConfig(&c)
}

// restartHistory makes the members discard their journals. A state that was changed outside of the Raft log needs it.
func (m *Machine) restartHistory() {
	if h := m.History(); h.Enabled {
		m.recorder.wall = 0
		m.shared.history = revisionSamples{} // they would map the time since the backup to earlier revisions
		m.setHistory(m.newHistory(h.HistorySettings))
	}
}

// RecordLoss records that other members may have changed keys between the last entry and now, with the revisions
// before next. A recovery calls it before it removes these members and calls [Machine.AdvanceRevision].
func (m *Machine) RecordLoss(next kv.Revision, now time.Time) {
	h := *m.History()
	if !h.Enabled {
		return
	}
	since := m.recorder.wall
	m.advanceWall(now.UnixMilli(), 0)
	h.Started = m.History().Started
	h.Losses = append(slices.Clone(h.Losses), Loss{m.store.Revision(), next, since, m.recorder.wall})
	if len(h.Losses) > maxLosses {
		h.Losses[1].After, h.Losses[1].Since = h.Losses[0].After, h.Losses[0].Since
		h.Losses = h.Losses[1:]
	}
	m.setHistory(&h)
}

// newHistory returns a history without records, which starts at the current revision.
func (m *Machine) newHistory(s kv.HistorySettings) *History {
	if !s.Enabled {
		return &History{HistorySettings: s}
	}
	id := m.applied.hash
	id.mix(uint64(m.Cluster()), uint64(m.applied.index))
	id.mix(uint64(m.store.Revision()), m.History().ID)
	return &History{
		HistorySettings: s, ID: uint64(id) | 1, Start: m.store.Revision(), Started: m.recorder.wall, Quotas: m.currentQuotaPeriods(),
	}
}

// firstMarks returns the marks before the first records.
func (h *History) firstMarks() (marks Marks) {
	for i := range marks {
		marks[i].Revision = h.Start
	}
	return marks
}

func (m *Machine) setHistory(h *History) {
	m.flushEvents()
	c := *m.config.Load()
	if h.ID != c.history.ID {
		m.recorder.last = h.firstMarks()
	}
	c.history = h
	m.setConfig(&c)
	m.resetEvents()
}

// EncodeHistory encodes a command that changes the settings of the history. now is the current time.
func EncodeHistory(dst []byte, c *kv.HistoryChange, now time.Time) []byte {
	dst = binary.AppendUvarint(append(dst, byte(kindHistory), 0), uint64(max(now.UnixMilli(), 0)))
	dst = append(dst, boolByte(c.Enabled != nil)*historyEnabled|boolByte(c.MaxAge != nil)*historyMaxAge|
		boolByte(c.MaxBytes != nil)*historyMaxBytes)
	if c.Enabled != nil {
		dst = append(dst, boolByte(*c.Enabled))
	}
	if c.MaxAge != nil {
		dst = binary.AppendUvarint(dst, milliseconds(*c.MaxAge))
	}
	if c.MaxBytes != nil {
		dst = binary.AppendUvarint(dst, uint64(*c.MaxBytes))
	}
	for _, list := range [...][]string{c.RemoveExclude, c.AddExclude} {
		dst = binary.AppendUvarint(dst, uint64(len(list)))
		for _, prefix := range list {
			dst = appendBytes(dst, prefix)
		}
	}
	return dst
}

func (d *decoder) historyChange() (c kv.HistoryChange) {
	bits := d.uint()
	if bits >= historyNewer {
		d.fail(errUnknown)
	}
	if bits&historyEnabled != 0 {
		c.Enabled = new(d.byte() == 1)
	}
	if bits&historyMaxAge != 0 {
		c.MaxAge = new(d.ttl())
	}
	if bits&historyMaxBytes != 0 {
		c.MaxBytes = new(d.atMost(math.MaxInt64, errNegative))
	}
	for _, list := range [...]*[]string{&c.RemoveExclude, &c.AddExclude} {
		for n := d.count(1); n > 0 && d.err == nil; n-- {
			*list = append(*list, string(d.bytes()))
		}
	}
	return c
}

// ChangedHistory returns the settings s after the change c, or an error if they would be invalid.
func ChangedHistory(s kv.HistorySettings, c *kv.HistoryChange) (kv.HistorySettings, error) {
	if c.Enabled != nil {
		s.Enabled = *c.Enabled
	}
	if c.MaxAge != nil {
		s.MaxAge = *c.MaxAge
	}
	if c.MaxBytes != nil {
		s.MaxBytes = *c.MaxBytes
	}
	invalid := func(prefix string) bool { return prefix == "" || len(prefix) > kv.MaxHistoryPrefix }
	kept := slices.DeleteFunc(slices.Clone(s.Exclude), func(p string) bool { return slices.Contains(c.RemoveExclude, p) })
	s.Exclude = slices.Compact(slices.Sorted(slices.Values(append(kept, c.AddExclude...))))
	switch {
	case s.MaxAge < kv.MinHistoryAge || s.MaxAge > kv.MaxTTL:
		return s, kv.Errorf(kv.InvalidArgument, "invalid maximum age of the history %v: must be %v to %v",
			s.MaxAge, kv.MinHistoryAge, kv.MaxTTL)
	case s.MaxBytes < kv.MinHistoryBytes:
		return s, kv.Errorf(kv.InvalidArgument, "invalid maximum size of the history, %d bytes: must be at least 1 MiB", s.MaxBytes)
	case slices.ContainsFunc(c.AddExclude, invalid) || slices.ContainsFunc(c.RemoveExclude, invalid):
		return s, kv.Errorf(kv.InvalidArgument, "invalid excluded prefix: it must have 1 to %d bytes", kv.MaxHistoryPrefix)
	case max(len(s.Exclude), len(c.AddExclude), len(c.RemoveExclude)) > kv.MaxHistoryExcludes:
		return s, kv.Errorf(kv.InvalidArgument, "too many excluded prefixes: at most %d are allowed; use shorter prefixes",
			kv.MaxHistoryExcludes)
	}
	return s, nil
}

func (m *Machine) runHistory(d *decoder) any {
	wall := d.atMost(maxWall, errRange)
	c := d.historyChange()
	if d.end() != nil {
		return nil
	}
	old := m.History()
	settings, err := ChangedHistory(old.HistorySettings, &c)
	if err != nil {
		return err
	}
	if m.recorder.wall == 0 {
		m.recorder.wall = wall
	}
	next := new(*old)
	next.HistorySettings = settings
	if settings.Enabled != old.Enabled {
		next = m.newHistory(settings)
	}
	if old.Enabled && !next.Enabled {
		m.announceDisable()
	}
	m.setHistory(next)
	m.applied.hash.bytes(next.append(nil))
	if before, after := describeHistory(old), describeHistory(next); !old.Enabled {
		m.audit("history enable", "", after)
	} else if before != after {
		m.audit("history change", "", after)
	}
	return m.headerResult()
}

func describeHistory(h *History) string {
	size, units := h.MaxBytes, []string{" bytes", "KiB", "MiB", "GiB", "TiB"}
	for size%1024 == 0 && len(units) > 1 {
		size, units = size/1024, units[1:]
	}
	text := fmt.Sprintf("max age %s, max size %d%s", kv.FormatDuration(h.MaxAge), size, units[0])
	if len(h.Exclude) > 0 {
		text += ", excluded " + strings.Trim(fmt.Sprintf("%q", h.Exclude), "[]")
	}
	return text
}

// EncodePurge encodes a command that removes the values of a range of keys from the journals.
func EncodePurge(dst, key, end []byte) []byte {
	return appendBytes(appendBytes(append(dst, byte(kindPurge), 0), key), end)
}

func (m *Machine) runPurge(d *decoder) any {
	p := Purge{Key: slices.Clone(d.bytes()), End: slices.Clone(d.bytes()), Revision: m.store.Revision()}
	if d.end() != nil {
		return nil
	}
	h := *m.History()
	if err := checkKey(p.Key); err != nil {
		return err
	} else if len(p.End) > maxKeyBytes {
		return kv.ErrKeyTooLarge
	} else if !h.Enabled {
		return kv.ErrHistoryDisabled
	}
	h.Purges, h.PurgeCount = append(slices.Clone(h.Purges), p), h.PurgeCount+1
	size := 0
	for _, q := range h.Purges {
		size += len(q.Key) + len(q.End)
	}
	for len(h.Purges) > maxPurges || size > maxPurgeBytes {
		size -= len(h.Purges[0].Key) + len(h.Purges[0].End)
		h.Forgotten, h.Purges = h.Purges[0].Revision, h.Purges[1:]
	}
	m.setHistory(&h)
	m.applied.hash.mix(hashBytes(p.Key), hashBytes(p.End)^h.PurgeCount)
	m.audit("history purge", string(p.Key), DescribeRange(p.Key, p.End))
	return m.headerResult()
}

// The bits in the first byte of an encoded [History].
const (
	storedEnabled = 1 << iota
	storedLosses
)

// append encodes h for a snapshot:
//
//	history = bits (1 byte) maxAge maxBytes id start started purgeCount forgotten n prefix… n (key end revision)…
//	          [n (after next since until)…]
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
	h.Enabled, h.MaxAge, h.MaxBytes = bits&storedEnabled != 0, s.duration(), s.int()
	h.ID, h.Start, h.Started = s.uint(), kv.Revision(s.int()), s.int()
	h.PurgeCount, h.Forgotten = s.uint(), kv.Revision(s.int())
	s.repeat(kv.MaxHistoryExcludes, func() { h.Exclude = append(h.Exclude, string(s.bytes(kv.MaxHistoryPrefix))) })
	s.repeat(maxPurges, func() {
		h.Purges = append(h.Purges, Purge{s.bytes(maxKeyBytes), s.bytes(maxKeyBytes), kv.Revision(s.int())})
	})
	if bits&storedLosses != 0 {
		s.repeat(maxLosses, func() {
			h.Losses = append(h.Losses, Loss{kv.Revision(s.int()), kv.Revision(s.int()), s.int(), s.int()})
		})
	}
	c.config.history, c.wall, c.last = h, s.int(), h.firstMarks()
	s.marks(c.last[:QuotaMain])
}

func (s *sectionReader) marks(marks []Mark) {
	for i := range marks {
		marks[i] = Mark{s.uint(), kv.Revision(s.int()), s.int(), kv.Time(s.int())}
	}
}
