package journal

import (
	"cmp"
	"errors"
	"io/fs"
	"log/slog"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/internal/state/mvcc"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/kv"
)

// DirName is the name of the journal's directory in a data directory.
const DirName = "history"

// Journal is the history on the disk of one member. Its methods are safe for concurrent use.
type Journal struct {
	// Set by New, then read only.
	fs   vfs.FS
	dir  string
	feed *machine.Feed
	log  *slog.Logger

	// rewriting is held while a segment is replaced or copied. Lock it before mu.
	rewriting sync.Mutex
	// verified is the name of the segment that Verify has examined last. rewriting guards it.
	verified string

	// mu is held while records are written.
	mu       sync.Mutex
	closed   bool
	position machine.FeedPosition
	progress progress
	series   [machine.SeriesCount]series
	space    Space
	// failed stops the writer after an error, until the next call of Flush.
	failed bool
	// tidy is true if the directory contains no files of other histories.
	tidy bool
	// disables is the content of the file disablesName. Its elements are not modified.
	disables []machine.Disable
	// reportReset is the cluster time at which lastReport was cleared.
	reportReset kv.Time

	lastNumber     atomic.Uint64 // of the segment files
	copied, errors atomic.Uint64
	stats          atomic.Pointer[kv.JournalStats]
	lastReport     atomic.Pointer[string]
}

// series contains the records of one series.
type series struct {
	// segments is sorted and has no overlaps. It is replaced, not modified.
	segments []*segment
	// active receives new records; it can be nil. During a replay, it can be older than other segments.
	active *builder
	// marks contains the marks of the block that storedMark has read last.
	marks []machine.Mark
}

// New returns the journal in dir. It reads the files when it first receives events or a query. The state
// machine of the feed must have been restored by then.
func New(fsys vfs.FS, dir string, feed *machine.Feed, log *slog.Logger) *Journal {
	j := &Journal{fs: fsys, dir: dir, feed: feed, log: log, space: Unlimited}
	j.stats.Store(new(kv.JournalStats))
	return j
}

// report counts and logs an error.
func (j *Journal) report(message string, err error) {
	j.errors.Add(1)
	j.warn(message, "dir", j.dir, "error", err)
}

// repeatWarning is the interval at which [Journal.Expire] permits the same warning again.
const repeatWarning = time.Minute

// warn logs a message, unless it repeats the previous one within [repeatWarning].
func (j *Journal) warn(message string, args ...any) {
	if last := j.lastReport.Swap(&message); last == nil || *last != message {
		j.log.Warn(message, args...)
	}
}

// remove deletes a file, and reports whether it is gone.
func (j *Journal) remove(name string) bool {
	err := j.fs.Remove(j.path(name))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		j.report("cannot remove a file of the journal", err)
		return false
	}
	return true
}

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
	for n, _ := j.feed.Waiting(); ; n-- {
		b, position := j.feed.Take()
		if b != nil {
			j.follow(b.Before)
			_, backlog := j.feed.Waiting()
			b.Events(func(e *machine.Event) { j.write(b, e, backlog.Large()) })
			b.Close()
		}
		j.follow(position)
		if n <= 1 {
			break
		}
	}
	for _, d := range j.feed.TakeDisables() {
		j.addDisable(d)
	}
	j.publishStats()
}

func (j *Journal) follow(p machine.FeedPosition) {
	if j.position.History == nil {
		j.loadDisables()
	}
	if j.position.History == nil || j.position.History.ID != p.History.ID {
		j.load(p.History.ID)
	}
	before := j.position
	j.position = p
	for series := range machine.SeriesCount {
		// After a snapshot or dropped events, it is unknown where a difference starts.
		if p.Last[series] != before.Last[series] && j.contradicts(series, p.Last[series]) {
			j.dropContradicted(series, 0)
		}
	}
}

// write appends a record, unless the journal has it or must not grow.
func (j *Journal) write(batch *machine.Batch, e *machine.Event, hurry bool) {
	s, h := &j.series[e.Series], j.position.History
	if j.contradicts(e.Series, e.Mark) {
		j.dropContradicted(e.Series, e.Prev.Seq)
	}
	if j.failed || j.space.Budget <= 0 || e.Mark.Seq <= j.progress.Expired[e.Series].Seq || s.has(e.Mark.Seq) {
		return
	}
	if h.PurgeCount < j.progress.Purged { // a replay writes a record that was missing at the time of a purge
		j.progress.Purged = h.PurgeCount
		if err := j.saveProgress(); err != nil {
			j.fail(err)
			return
		}
	}
	// If only the disk of this member is too small, the record remains a gap, because other members have its values.
	if tooLarge := j.appendRecord(batch, e, hurry, 0); tooLarge && j.limit() == h.MaxBytes {
		j.appendRecord(batch, e, hurry, kv.ValueTooLarge)
	}
}

// appendRecord writes a record to the active segment. If omit is not 0, it writes no values.
func (j *Journal) appendRecord(batch *machine.Batch, e *machine.Event, hurry bool, omit kv.Omission) (tooLarge bool) {
	s, h, share := &j.series[e.Series], j.position.History, j.share(e.Series)
	if s.active != nil && (s.active.last() != e.Prev || s.active.full(segmentSize(share))) {
		j.seal(e.Series)
	}
	if s.active == nil {
		var err error
		if s.active, err = j.newBuilder(h.ID, e.Series, e.Prev); err != nil {
			j.fail(err)
			return false
		}
	}
	b := s.active
	b.hurry, b.maxSize = hurry, share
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
	if b.err != nil {
		j.seal(e.Series)
	}
	return errors.Is(b.err, errRecordTooLarge)
}

func (j *Journal) fail(err error) {
	j.failed = !errors.Is(err, errRecordTooLarge)
	j.report("cannot write the journal; the history of this member has a gap", err)
}

// seal ends the active segment of a series.
func (j *Journal) seal(series machine.Series) {
	s := &j.series[series]
	if s.active == nil {
		return
	}
	g, err := s.active.finish()
	s.active = nil
	if g != nil {
		s.segments = withSegments(s.segments, g)
	}
	if err != nil {
		j.fail(err)
	}
}

func withSegments(list []*segment, added ...*segment) []*segment {
	list = slices.Concat(list, added)
	slices.SortFunc(list, func(a, b *segment) int { return cmp.Compare(a.prev.Seq, b.prev.Seq) })
	return list
}

func (s *series) has(seq uint64) bool {
	if b := s.active; b != nil && b.prev().Seq < seq && seq <= b.last().Seq {
		return true
	}
	if n := len(s.segments); n == 0 || s.segments[n-1].last.Seq < seq {
		return false
	}
	i, _ := slices.BinarySearchFunc(s.segments, seq, func(g *segment, seq uint64) int { return cmp.Compare(g.last.Seq, seq) })
	return s.segments[i].prev.Seq < seq
}

// prev returns the mark before the first record.
func (b *builder) prev() machine.Mark {
	if len(b.written.headers) > 0 {
		return b.written.headers[0].prev
	}
	return b.header.prev
}

func (s *series) bytes() (n int64) {
	for _, g := range s.segments {
		n += g.size
	}
	if s.active != nil {
		n += s.active.written.size
	}
	return n
}

// Flush writes the waiting records to the files, so that they survive the end of the process.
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

// Close makes the waiting records durable and closes the files. The state machine must still be open.
func (j *Journal) Close() {
	j.Sync()
	j.mu.Lock()
	defer j.mu.Unlock()
	j.closed = true
	for s := range j.series {
		if b := j.series[s].active; b != nil {
			if err := b.file.Close(); err != nil {
				j.fail(err)
			}
		}
		j.series[s] = series{}
	}
}

// Space limits the size of the journal on one member.
type Space struct {
	// Limit replaces the setting MaxBytes if it is lower.
	Limit int64
	// Budget is the size that the free space of the disk permits at the moment. If it is not positive, new
	// records are dropped.
	Budget int64
}

// Unlimited is the Space of a journal that only its settings limit.
var Unlimited = Space{Limit: math.MaxInt64, Budget: math.MaxInt64}

// SetSpace sets the limits for new records. [Journal.Expire] and [Journal.Shrink] remove existing ones.
func (j *Journal) SetSpace(s Space) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.space = s
}

func (j *Journal) limit() int64 { return min(j.position.History.MaxBytes, j.space.Limit) }

func (j *Journal) share(s machine.Series) int64 {
	parts := [...]int64{machine.Main: 8, machine.Busy: 7, machine.Admin: 1, machine.QuotaMain: 3, machine.QuotaBusy: 1}
	if len(j.position.History.Quotas) > 0 {
		parts[machine.Busy] -= parts[machine.QuotaMain] + parts[machine.QuotaBusy]
	}
	return j.limit() / 16 * parts[s]
}

// segmentSize returns the size at which the segments of a series with this share end.
func segmentSize(share int64) int64 { return min(share/16, 8<<20) }

// Stats returns the statistics. It does not wait for the disk.
func (j *Journal) Stats() kv.JournalStats {
	s := *j.stats.Load()
	_, backlog := j.feed.Waiting()
	s.Waiting, s.Copied, s.Errors = backlog.Events, j.copied.Load(), j.errors.Load()
	return s
}

func (j *Journal) publishStats() {
	stats := new(kv.JournalStats)
	if h := j.position.History; h != nil && h.Enabled && !j.closed {
		stats.Enabled, stats.Limit = true, j.limit()
		for s := range machine.SeriesCount {
			stats.Bytes += j.series[s].bytes()
			stats.Records += int64(j.position.Last[s].Seq)
			for _, g := range j.gaps(s) {
				stats.Records -= g.records()
				if !g.expired {
					stats.Missing += g.records()
				}
			}
		}
	}
	j.stats.Store(stats)
}
