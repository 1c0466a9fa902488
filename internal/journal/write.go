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
	// Process only the batches that are queued now, so that the loop ends even under constant
	// writes. Run at least one iteration, because even an empty feed reports how far the state
	// machine has advanced.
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

// moveTo records that the journal has processed all changes up to the position p. The position also
// identifies the newest records. If the stored records differ from those, moveTo deletes the stored
// ones.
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
		// Check whether the state machine's newest history record contradicts the stored record
		// with the same sequence number. The check is needed because the state machine can jump
		// ahead, for example by loading a snapshot.
		if p.Last[series] != before.Last[series] && j.contradicts(series, p.Last[series]) {
			// One stored history record contradicts the state machine. Older records may be wrong
			// too, so drop the whole series of records to which it belongs.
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
	// Check whether this event is older than a purge (a deletion of values from the history) that
	// has already run. Replaying the event can bring the deleted values back, so that purge must
	// run again.
	if h.PurgeCount < j.progress.Purged {
		j.progress.Purged = h.PurgeCount
		if err := j.saveProgress(); err != nil {
			j.fail(err)
			return
		}
	}
	tooLarge := j.appendRecord(batch, e, skipCompression, 0)
	// If the record is too large under the cluster-wide size limit (h.MaxBytes), store it without
	// its values. A member with a lower limit of its own skips the record instead, because other
	// members may store it in full.
	if tooLarge && !j.failed && j.limit() == h.MaxBytes {
		j.appendRecord(batch, e, skipCompression, kv.ValueTooLarge)
	}
}

// appendRecord appends an event to the current history file. If the parameter omit is not 0, the
// keys are written without their values, and omit is stored as the reason.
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
		j.expireExcess(e.Series)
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

// seal writes the footer of the current segment file of a series, and closes the file. A series is
// one class of history records, such as ordinary key changes.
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

// Flush writes the queued and buffered records to the files, without a sync. They then survive a
// crash of the process, but not a power failure.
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
