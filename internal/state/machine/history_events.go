package machine

import (
	"bytes"
	"encoding/binary"

	"github.com/concord-kv/concord/internal/state/mvcc"
	"github.com/concord-kv/concord/kv"
)

// Series is a class of records in the journal, the member's change history on disk. Each class has its own share of the disk space. A
// Series is also an index into [Marks].
type Series uint8

// The series.
const (
	// Main is the class of journal records for ordinary key changes. Revisions that change only heartbeats, locks and similar keys
	// belong to [Busy] instead.
	Main Series = iota
	// Busy is the class of journal records for revisions with only frequent changes, such as heartbeats and locks. This class has its
	// own disk budget, so that it cannot displace the records of ordinary changes.
	Busy
	// Admin contains the administrative changes.
	Admin
	// QuotaMain and QuotaBusy are like [Main] and [Busy], but for revisions that change only keys with a quota.
	QuotaMain
	QuotaBusy
	SeriesCount
)

// Public returns s as a [kv.Series].
func (s Series) Public() kv.Series { return 1 << (s % QuotaMain) }

// OfQuotas reports whether s is a class of journal records for keys under a quota: QuotaMain or QuotaBusy.
func (s Series) OfQuotas() bool { return s >= QuotaMain }

// String returns the name that the files of s have.
func (s Series) String() string {
	if s.OfQuotas() {
		return "quota" + s.Public().String()
	}
	return s.Public().String()
}

// KeySeries returns the classes of journal records that describe changes of keys, that is, every [Series] except Admin.
func KeySeries() []Series { return []Series{Main, Busy, QuotaMain, QuotaBusy} }

// Mark identifies a journal record. Within each [Series], the records are numbered consecutively from 1, and a record has the same
// number on all members. A member therefore knows exactly which records it lacks.
type Mark struct {
	Seq      uint64
	Revision kv.Revision
	// Wall is the wall-clock time in milliseconds since 1970.
	Wall int64
	Time kv.Time
}

// Marks contains a mark for each series.
type Marks [SeriesCount]Mark

// Event tells the journal to write one record. The slices in an Event are valid as long as the [Batch] that contains the event.
type Event struct {
	Series Series
	// Mark is the position of this event's record in the journal. Prev is the position of the previous record of the same class
	// ([Series]).
	Prev, Mark Mark
	// Author is the input of [DecodeAuthor].
	Author []byte
	// Admin is the encoded form of an administrative change, such as a new user; see [DecodeAdmin]. It is empty for all other events.
	Admin []byte
}

// These masks split the first byte of an encoded history event. Up to three parts follow that byte, in this order: the timestamps, the
// command's sender, and the description of an administrative change.
const (
	// These bits hold the class of the history record; see [Series].
	eventSeries = 7
	// This bit means that timestamps follow. Without it, those of the previous event apply.
	eventTime = 1 << 3
	// This bit means that the command's sender follows. Without it, the sender of the previous event applies.
	eventAuthor = 1 << 4
)

const (
	// maxWall is the last millisecond of the year 9999.
	maxWall = 253402300799999
	// ignoredStep is how far the wall clock can jump back, in milliseconds, before the history's timestamps follow it. Larger jumps are
	// accepted, because they may correct a clock that was far ahead.
	ignoredStep = 60_000
	// busyVersion is the number of writes after which the change history treats a key as a heartbeat; see [Busy]. Some heartbeat keys,
	// such as those of Kubernetes, have no TTL or lease by which to recognize them.
	busyVersion = 1000
)

// recorder creates the events that tell the journal about applied changes. Only the goroutine that applies entries uses it.
type recorder struct {
	// Replicated state.
	wall int64
	last Marks

	// enabled is a copy of History.Enabled.
	enabled bool
	// These fields tell the change history who has sent the current command. They hold the user name and the encoded [kv.Author].
	user, trailer []byte
	// shownUser is the caller's name in the form that the journal stores; see [trust.UserName]. The replicated state does not depend on it.
	shownUser []byte
	// open records which kinds of changes the current transaction has made so far.
	open changeKinds

	// pending contains the journal events that have not been passed to the [Feed] yet.
	pending Batch
	// These buffers hold the encoded senders of the previous and the next history event. addEvent compares them to avoid repeating the
	// same sender.
	lastAuthor, nextAuthor []byte
}

// advanceWall updates the state machine's wall clock from the timestamp of a log entry.
func (m *Machine) advanceWall(wall int64, elapsed kv.Time) {
	r := &m.recorder
	switch {
	case wall <= 0 || wall > maxWall:
		// The entry has no valid timestamp, so add the time that has passed since the previous entry.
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

// MayBeBusy reports whether the key could be a heartbeat or a lock. If so, the history may store its creation and deletion in the
// separate files for frequent changes; see [Busy].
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

// series chooses the [Series] in which the journal stores a revision. c summarizes the key changes of that revision.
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

// addEvent queues a record of the current command for the change history, in the given category.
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

// flushEvents passes the journal events that the machine has collected to the [Feed], from which the journal reads them.
func (m *Machine) flushEvents() {
	if r := &m.recorder; r.pending.count > 0 {
		r.pending.written = m.applied.writtenBytes - r.pending.written
		m.feed.add(&r.pending, m.feedPosition())
		m.startEvents()
	}
}

// resetEvents tells the writer of the change history where to continue. Call it whenever a command or a snapshot replaces the history's
// settings or record numbers.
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
