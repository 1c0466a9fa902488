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

// These flags say which optional settings a command from [EncodeHistory] contains. That command and
// the purge command need feature level 2. Their formats are:
//
//	history = time, flags, [enabled (1 byte)], [maxAge], [maxBytes], list of removed prefixes, list of added prefixes
//	purge   = key, range end
//
// The time is the sender's wall-clock time. It is used only if no log entry has provided one yet.
const (
	historyEnabled = 1 << iota
	historyMaxAge
	historyMaxBytes
	historyNewer // the first unknown bit
)

// HistoryLevel is the feature level that a cluster needs in order to record its history.
const HistoryLevel = 2

// History is the replicated metadata of the journal. It contains the journal's settings, and lists
// events such as purges that affect stored records. A History is immutable; each update creates a
// new one.
type History struct {
	kv.HistorySettings
	// ID changes whenever the recorded history is discarded and starts again. Journal records from
	// histories with different IDs must not be mixed.
	ID uint64
	// Start is the revision at which the recording of changes began. Started is the wall-clock time
	// of that moment, in milliseconds. Started stays 0 until an applied log entry provides a
	// wall-clock time.
	Start   kv.Revision
	Started int64
	// Purges lists the most recent requests to erase values from the history, oldest first.
	Purges []Purge
	// PurgeCount is the total number of requests to erase values from the history, including those
	// that were dropped from Purges.
	PurgeCount uint64
	// Forgotten is the revision of the newest entry that was dropped from the Purges list.
	Forgotten kv.Revision
	// Losses lists the points in the history at which a disaster recovery may have lost changes,
	// oldest first. A recovery is listed only if it removed members.
	Losses []Loss
	// Quotas lists the revision ranges in which a key prefix had a quota, oldest first. It goes
	// back to the start of the history.
	Quotas []QuotaPeriod
}

// Loss describes a period whose writes may have been lost in a disaster recovery, because only the
// removed members had them.
type Loss struct {
	// After is the last revision that survived the disaster recovery. Next is the revision at which
	// the cluster continued. They can be equal.
	After, Next kv.Revision
	// Writes made between Since and Until may have been lost. Both are in Unix milliseconds.
	Since, Until int64
}

// maxLosses is the maximum length of [History.Losses]. If the list grows longer, its two oldest
// elements are merged into one.
const maxLosses = 64

// Purge is a request to erase old values from the journal. It covers the key range [Key, End), and
// all revisions up to Revision.
type Purge struct {
	Key, End []byte
	Revision kv.Revision
}

// Limits of [History.Purges].
const (
	maxPurges     = 1024
	maxPurgeBytes = 1 << 20
)

// PurgesAfter returns the purges that follow the first count purges.
//
// The result is incomplete if some of them were already dropped from h.Purges. The caller must then
// discard the whole history up to revision h.Forgotten.
func (h *History) PurgesAfter(count uint64) (purges []Purge, complete bool) {
	if count >= h.PurgeCount {
		return nil, true
	}
	if n := h.PurgeCount - count; n <= uint64(len(h.Purges)) {
		return h.Purges[len(h.Purges)-int(n):], true
	}
	return h.Purges, false
}

// Excludes reports whether the key has a prefix in h.Exclude. The journal does not record the
// values of such keys.
func (h *History) Excludes(key []byte) bool {
	for _, prefix := range h.Exclude {
		if hasPrefix(key, prefix) {
			return true
		}
	}
	return false
}

func defaultHistory() *History {
	return &History{HistorySettings: kv.HistorySettings{MaxAge: kv.DefaultHistoryAge, MaxBytes: kv.DefaultHistoryBytes}}
}

// History returns the current replicated settings and state of the journal. The caller must not
// modify the result.
func (m *Machine) History() *History { return m.config.Load().history }

// EnableHistory enables the journal in the initial state of a new cluster. Call it before
// [Machine.Bootstrap].
func (m *Machine) EnableHistory() {
	c := *m.config.Load()
	c.settings.Level = max(c.settings.Level, HistoryLevel)
	c.history = defaultHistory()
	c.history.Enabled = true
	m.setConfig(&c)
}

// restartHistory starts a new, empty change history, so the members discard the history on their
// disks. Call it after changing the state without a Raft log entry, as a restore does.
func (m *Machine) restartHistory() {
	if h := m.History(); h.Enabled {
		m.recorder.wall = 0
		// Clear the samples that map times to revisions. A restored backup has no samples after its
		// creation, so later times would map to outdated revisions.
		m.shared.history = revisionSamples{}
		m.setHistory(m.newHistory(h.HistorySettings))
	}
}

// RecordLoss notes in the change history that a disaster recovery may have lost recent writes; see
// [Loss]. Pass the revision at which the cluster will continue.
//
// Call it before removing the other members, and before [Machine.AdvanceRevision].
func (m *Machine) RecordLoss(next kv.Revision, now time.Time) {
	h := *m.History()
	if !h.Enabled {
		return
	}
	since := m.recorder.wall
	m.advanceWall(now.UnixMilli(), 0)
	h.Started = m.History().Started
	h.Losses = append(slices.Clone(h.Losses), Loss{After: m.store.Revision(), Next: next, Since: since, Until: m.recorder.wall})
	if len(h.Losses) > maxLosses {
		h.Losses[1].After = h.Losses[0].After
		h.Losses[1].Since = h.Losses[0].Since
		h.Losses = h.Losses[1:]
	}
	m.setHistory(&h)
}

// newHistory returns a new [History] with the settings s. If s enables the history, the recording
// of changes starts at the current revision.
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

// firstMarks returns the marks of an empty history. There is one for each class of records, and all
// are at revision h.Start.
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

// EncodeHistory encodes a command that changes the settings of the change history, such as its
// maximum age; see [History]. now is the current time.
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
	before, after := describeHistory(old), describeHistory(next)
	switch {
	case !old.Enabled:
		m.audit("history enable", "", after)
	case before != after:
		m.audit("history change", "", after)
	}
	return m.headerResult()
}

func describeHistory(h *History) string {
	size, units := h.MaxBytes, []string{" bytes", "KiB", "MiB", "GiB", "TiB"}
	for size%1024 == 0 && len(units) > 1 {
		size = size / 1024
		units = units[1:]
	}
	text := fmt.Sprintf("max age %s, max size %d%s", kv.FormatDuration(h.MaxAge), size, units[0])
	if len(h.Exclude) > 0 {
		text += ", excluded " + strings.Trim(fmt.Sprintf("%q", h.Exclude), "[]")
	}
	return text
}

// EncodePurge encodes a command that erases old values from the change history on each member. It
// affects the key range [key, end).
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
	}
	if len(p.End) > maxKeyBytes {
		return kv.ErrKeyTooLarge
	}
	if !h.Enabled {
		return kv.ErrHistoryDisabled
	}
	h.Purges = append(slices.Clone(h.Purges), p)
	h.PurgeCount = h.PurgeCount + 1
	size := 0
	for _, q := range h.Purges {
		size += len(q.Key) + len(q.End)
	}
	for len(h.Purges) > maxPurges || size > maxPurgeBytes {
		size -= len(h.Purges[0].Key) + len(h.Purges[0].End)
		h.Forgotten = h.Purges[0].Revision
		h.Purges = h.Purges[1:]
	}
	m.setHistory(&h)
	m.applied.hash.mix(hashBytes(p.Key), hashBytes(p.End)^h.PurgeCount)
	m.audit("history purge", string(p.Key), DescribeRange(p.Key, p.End))
	return m.headerResult()
}
