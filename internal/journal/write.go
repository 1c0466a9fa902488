package journal

import (
	"errors"

	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/internal/state/mvcc"
	"github.com/concord-kv/concord/kv"
)

// Drain writes the records that wait in the feed.
func (j *Journal) Drain() {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.drain()
}

func (j *Journal) drain() {
	if j.closed {
		return
	}
	// Process only the batches that are queued now, so that the loop ends even under constant writes. Call Take at least once: even
	// with an empty queue, it can report that the state machine has advanced.
	for left, _ := j.feed.Waiting(); ; left-- {
		batch, position := j.feed.Take()
		if batch != nil {
			j.moveTo(batch.Before)
			_, backlog := j.feed.Waiting()
			batch.Events(func(e *machine.Event) { j.write(batch, e, backlog.Large()) })
			batch.Close()
		}
		j.moveTo(position)
		if left <= 1 {
			break
		}
	}
	for _, d := range j.feed.TakeDisables() {
		j.addDisable(d)
	}
	j.publishStats()
}

// moveTo records that the journal has processed all changes up to the position p. It deletes stored records if they disagree with p.
func (j *Journal) moveTo(p machine.FeedPosition) {
	if j.position.History == nil {
		j.loadDisables()
	}
	if j.position.History == nil || j.position.History.ID != p.History.ID {
		j.load(p.History.ID)
	}
	before := j.position
	j.position = p
	for series := range machine.SeriesCount {
		// The state machine can jump ahead, for example by loading a snapshot. Check that the journal agrees with it on the newest
		// record.
		if p.Last[series] != before.Last[series] && j.contradicts(series, p.Last[series]) {
			// The journal disagrees with the state machine about one record. Older ones may be wrong too, so delete all records of this
			// kind.
			j.dropContradicted(series, 0)
		}
	}
}

// write appends a record. It skips the record if the journal already has it, or cannot store it.
func (j *Journal) write(batch *machine.Batch, e *machine.Event, skipCompression bool) {
	s, h := &j.series[e.Series], j.position.History
	if j.contradicts(e.Series, e.Mark) {
		j.dropContradicted(e.Series, e.Prev.Seq)
	}
	cannotStore := j.failed || j.space.Budget <= 0
	expired := e.Mark.Seq <= j.progress.Expired[e.Series].Seq
	if cannotStore || expired || s.has(e.Mark.Seq) {
		return
	}
	// Replaying the Raft log can bring back values that were already purged from the journal. So the purges that came after this event
	// must run again.
	if h.PurgeCount < j.progress.Purged {
		j.progress.Purged = h.PurgeCount
		if err := j.saveProgress(); err != nil {
			j.fail(err)
			return
		}
	}
	tooLarge := j.appendRecord(batch, e, skipCompression, 0)
	// Store the record without its values if it is too large for every member. If it exceeds only this member's own limit, skip it,
	// because other members can store it in full.
	if tooLarge && !j.failed && j.limit() == h.MaxBytes {
		j.appendRecord(batch, e, skipCompression, kv.ValueTooLarge)
	}
}

// appendRecord appends an event to the current history file. To write the keys without their values, pass the reason as the last
// argument. Otherwise pass 0.
func (j *Journal) appendRecord(batch *machine.Batch, e *machine.Event, skipCompression bool, omit kv.Omission) (tooLarge bool) {
	s := &j.series[e.Series]
	h := j.position.History
	share := j.share(e.Series)
	if s.active != nil {
		followsLastRecord := s.active.last() == e.Prev
		if !followsLastRecord || s.active.full(segmentSize(share)) {
			j.seal(e.Series)
		}
	}
	if s.active == nil {
		var err error
		s.active, err = j.newBuilder(h.ID, e.Series, e.Prev)
		if err != nil {
			j.fail(err)
			return false
		}
	}
	b := s.active
	b.skipCompression = skipCompression
	b.maxSize = share
	if e.Series == machine.Admin {
		b.addAdmin(e)
	} else {
		begun := false
		batch.Changes(e.Mark.Revision, func(c *mvcc.Change) {
			if !begun {
				begun = true
				b.begin(e, c.Total)
			}
			omitted := omit
			if h.Excludes(c.Key) {
				omitted = kv.ValueExcluded
			}
			b.addChange(c.Key, &c.Prev, &c.New, omitted)
		})
	}
	if b.err == nil {
		return false
	}
	tooLarge = errors.Is(b.err, errRecordTooLarge)
	if tooLarge {
		j.report(gapMessage, b.err)
		b.err = nil // only an error of the disk must make the journal drop the next records
	}
	j.seal(e.Series)
	return tooLarge
}

const gapMessage = "cannot write the journal; the history of this member has a gap"

// fail logs a write error, and makes the journal drop new records until the next flush.
func (j *Journal) fail(err error) {
	j.failed = true
	j.report(gapMessage, err)
}

// seal finishes the current segment file for one class of records: it writes the footer and closes the file.
func (j *Journal) seal(series machine.Series) {
	s := &j.series[series]
	if s.active == nil {
		return
	}
	seg, err := s.active.finish()
	s.active = nil
	if seg != nil {
		s.segments = withSegments(s.segments, seg)
	}
	if err != nil {
		j.fail(err)
	}
}

// Flush writes the queued and buffered records to the files, without a sync. They then survive a crash of the process, but not a power
// failure.
func (j *Journal) Flush() { j.flush(func(b *builder) { b.writeBlock(nil) }) }

// Sync makes the waiting records durable.
func (j *Journal) Sync() { j.flush((*builder).sync) }

func (j *Journal) flush(write func(*builder)) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.failed = false
	j.drain()
	for s := range machine.SeriesCount {
		if b := j.series[s].active; b != nil {
			write(b)
			if b.err != nil {
				j.seal(s)
			}
		}
	}
	j.publishStats()
}
