package machine

import (
	"bytes"
	"encoding/binary"

	"github.com/concord-kv/concord/internal/state/mvcc"
	"github.com/concord-kv/concord/kv"
)

// Series identifies one part of the journal. For example, administrative changes form one series.
// Each series has its own share of the disk space, and its own element in [Marks].
type Series uint8

// The series.
const (
	// Main is the series for ordinary key changes. Revisions that touch only frequently changing
	// keys, such as locks, go to [Busy] instead.
	Main Series = iota
	// Busy is the series for revisions that touch only frequently changing keys, such as locks. It
	// has its own share of the disk space, so that these revisions cannot displace ordinary
	// changes.
	Busy
	// Admin contains the administrative changes.
	Admin
	// QuotaMain and QuotaBusy are the series for revisions that change only keys with a quota.
	// QuotaMain has the ordinary changes, and QuotaBusy the frequent ones, such as those of locks.
	QuotaMain
	QuotaBusy
	SeriesCount
)

// Public returns s as a [kv.Series].
func (s Series) Public() kv.Series { return 1 << (s % QuotaMain) }

// OfQuotas reports whether s is QuotaMain or QuotaBusy, the series for keys that have a quota.
func (s Series) OfQuotas() bool { return s >= QuotaMain }

// String returns the name that the files of s have.
func (s Series) String() string {
	if s.OfQuotas() {
		return "quota" + s.Public().String()
	}
	return s.Public().String()
}

// KeySeries returns the series that describe changes of keys: all except Admin.
func KeySeries() []Series { return []Series{Main, Busy, QuotaMain, QuotaBusy} }

// Mark identifies a journal record. Within each [Series], the records are numbered consecutively
// from 1, and a record has the same number on all members. A member therefore knows exactly which
// records it lacks.
type Mark struct {
	Seq      uint64
	Revision kv.Revision
	// Wall is the wall-clock time in milliseconds since 1970.
	Wall int64
	Time kv.Time
}

// Marks contains a mark for each series.
type Marks [SeriesCount]Mark

// Event tells the journal to write one record. The slices in an Event are valid as long as the
// [Batch] that contains the event.
type Event struct {
	Series Series
	// Mark is the position of this event in the change history. Prev is the position of the
	// previous event with the same [Series].
	Prev, Mark Mark
	// Author is the input of [DecodeAuthor].
	Author []byte
	// Admin is the encoded form of an administrative change, such as a new user; see [DecodeAdmin].
	// It is empty for all other events.
	Admin []byte
}

// Bit masks for the first byte of an encoded event of the change history. Up to three fields follow
// that byte, in this order: the timestamps, who made the change, and the details of an
// administrative change.
const (
	// eventSeries masks the bits that say which [Series] the event belongs to.
	eventSeries = 7
	// eventTime is set if the encoded event contains timestamps. Otherwise it has the timestamps of
	// the previous event.
	eventTime = 1 << 3
	// eventAuthor is set if the encoded event says who made the change. Otherwise the author is
	// that of the previous event.
	eventAuthor = 1 << 4
)

const (
	// maxWall is the last millisecond of the year 9999.
	maxWall = 253402300799999
	// If the wall clock steps back by less than ignoredStep milliseconds, the change history
	// ignores the step. It accepts a larger step, which may correct a clock that was far ahead.
	ignoredStep = 60_000
	// A key whose version exceeds busyVersion counts as frequently changing; see [Busy]. This
	// catches keys that are rewritten constantly but have no TTL or lease, as in Kubernetes.
	busyVersion = 1000
)

// recorder collects the applied changes as events for the journal. Only the goroutine that applies
// log entries uses it.
type recorder struct {
	// Replicated state.
	wall int64
	last Marks

	// enabled is a copy of History.Enabled.
	enabled bool
	// These fields identify who sent the current command, for the change history: "user" is the
	// user name, and "trailer" is the command's encoded [kv.Author].
	user, trailer []byte
	// shownUser is the user name that the change history shows for the current command; see
	// [trust.UserName]. It does not affect the replicated state.
	shownUser []byte
	// open records which kinds of changes the open transaction has made so far.
	open changeKinds

	// pending contains the events for the change history that flushEvents has not passed on yet.
	pending Batch
	// lastAuthor and nextAuthor encode who made the previous change and who makes the next one. If
	// they are equal, addEvent omits the author from the next event.
	lastAuthor, nextAuthor []byte
}

// Wall returns the Unix time of the last applied entry in milliseconds, or 0 if it is unknown. Only
// the goroutine that applies entries may call it.
func (m *Machine) Wall() int64 { return m.recorder.wall }

// advanceWall updates the state machine's wall clock from the timestamp of a log entry.
func (m *Machine) advanceWall(wall int64, elapsed kv.Time) {
	r := &m.recorder
	switch {
	case wall <= 0 || wall > maxWall:
		// The entry has no valid timestamp, so add the time that has passed since the previous
		// entry.
		if r.wall != 0 {
			r.wall += int64(elapsed)
		}
	case wall > r.wall || r.wall-wall >= ignoredStep:
		r.wall = wall
	}
	if r.wall == 0 {
		return
	}
	m.applied.hash.mix(uint64(r.wall), r.last[Main].Seq^r.last[Admin].Seq<<32)
	if h := m.History(); r.enabled && h.Started == 0 {
		started := *h
		started.Started = r.wall
		m.setHistory(&started)
	}
}

// setAuthor notes who has sent a new command, for the change history.
func (r *recorder) setAuthor(d *decoder, flags byte) {
	r.user = nil
	r.shownUser = nil
	r.trailer = nil
	if flags&flagAuthor != 0 {
		r.trailer = d.author()
	} else if flags&callerFlags == 0 {
		r.trailer = embeddedAuthor
	}
}

func isTemporaryKey(k *kv.KeyValue) bool { return k.Lease != 0 || k.Expires != 0 }

func isReservedKey(key []byte) bool { return hasPrefix(key, kv.ReservedPrefix) }

// MayBeBusy reports whether k is a kind of key that tends to change often, such as a lock. The
// change history may store the creation and deletion of such a key apart from ordinary changes; see
// [Busy].
func MayBeBusy(k *kv.KeyValue) bool { return isTemporaryKey(k) || isReservedKey(k.Key) }

func (r *recorder) notePut(now, prev *kv.KeyValue, hasQuota bool) {
	if !r.enabled {
		return
	}
	wasOrdinary := prev.Version != 0 && !MayBeBusy(prev)
	staysBusy := MayBeBusy(now) && !wasOrdinary
	heartbeat := now.Version > busyVersion || staysBusy
	r.open.add(now.Key, hasQuota, !heartbeat)
}

func (r *recorder) noteDelete(prev *kv.KeyValue, hasQuota bool) {
	if r.enabled {
		r.open.add(prev.Key, hasQuota, !MayBeBusy(prev))
	}
}

// changeKinds describes the changes of a revision.
type changeKinds struct {
	notable      bool // at least one change is not a heartbeat
	insideQuota  bool // at least one changed key has a quota
	outsideQuota bool // at least one changed key has no quota; reserved keys, such as the record of an apply, do not count
}

func (c *changeKinds) add(key []byte, hasQuota, notable bool) {
	if notable {
		c.notable = true
	}
	switch {
	case hasQuota:
		c.insideQuota = true
	case !isReservedKey(key):
		c.outsideQuota = true
	}
}

// series returns the series that stores a revision with these kinds of changes.
func (c changeKinds) series() Series {
	onlyQuotas := c.insideQuota && !c.outsideQuota
	switch {
	case onlyQuotas && c.notable:
		return QuotaMain
	case onlyQuotas:
		return QuotaBusy
	case c.notable:
		return Main
	}
	return Busy
}

// commit commits a transaction that has changes.
func (m *Machine) commit(tx *mvcc.Tx) kv.Revision {
	revision := tx.Commit()
	if r := &m.recorder; r.enabled {
		m.addEvent(r.open.series())
		r.open = changeKinds{}
	}
	return revision
}

// addEvent queues an event for the current command in the given series.
func (m *Machine) addEvent(series Series) {
	r := &m.recorder
	events := append(r.pending.events, byte(series))
	at := len(events) - 1
	if at == 0 || series == Admin { // a command can change the time only before an administrative event
		events[at] |= eventTime
		events = binary.AppendUvarint(binary.AppendUvarint(events, uint64(r.wall)), uint64(m.applied.time))
	}
	r.nextAuthor = append(appendBytes(r.nextAuthor[:0], r.shownUser), r.trailer...)
	if at == 0 || !bytes.Equal(r.nextAuthor, r.lastAuthor) {
		events[at] |= eventAuthor
		events = appendBytes(events, r.nextAuthor)
		r.lastAuthor, r.nextAuthor = r.nextAuthor, r.lastAuthor
	}
	r.pending.events = events
	r.pending.count++
	r.last[series] = Mark{Seq: r.last[series].Seq + 1, Revision: m.store.Revision(), Wall: r.wall, Time: m.applied.time}
}

// flushEvents passes the pending events to the [Feed], from which they are written to the journal.
func (m *Machine) flushEvents() {
	if r := &m.recorder; r.pending.count > 0 {
		r.pending.written = m.applied.writtenBytes - r.pending.written
		m.feed.add(&r.pending, m.feedPosition())
		m.startEvents()
	}
}

// resetEvents tells the writer of the change history where to continue. Call it whenever a command
// or a snapshot replaces the history's settings or record numbers.
func (m *Machine) resetEvents() {
	m.recorder.enabled = m.History().Enabled
	m.feed.add(nil, m.feedPosition())
	m.startEvents()
}

func (m *Machine) startEvents() {
	r := &m.recorder
	r.pending = Batch{Before: m.feedPosition(), events: r.pending.events[:0], written: m.applied.writtenBytes}
}

func (m *Machine) feedPosition() FeedPosition {
	return FeedPosition{History: m.History(), Last: m.recorder.last, Revision: m.store.Revision()}
}

// Events calls yield for each event of the batch, in order. yield must not retain the pointer.
func (b *Batch) Events(yield func(*Event)) {
	last, revision := b.Before.Last, b.Before.Revision
	var e Event
	for d := (decoder{data: b.events}); len(d.data) > 0; {
		flags := d.byte()
		if flags&eventTime != 0 {
			e.Mark.Wall = int64(d.uint())
			e.Mark.Time = kv.Time(d.uint())
		}
		if flags&eventAuthor != 0 {
			e.Author = d.bytes()
		}
		e.Series = Series(flags & eventSeries)
		e.Admin = nil
		if e.Series == Admin {
			e.Admin = d.bytes()
		} else {
			revision++
		}
		e.Prev = last[e.Series]
		e.Mark.Seq = e.Prev.Seq + 1
		e.Mark.Revision = revision
		last[e.Series] = e.Mark
		yield(&e)
	}
}
