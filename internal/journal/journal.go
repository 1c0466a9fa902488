package journal

import (
	"cmp"
	"errors"
	"io/fs"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/kv"
)

// DirName is the name of the journal's directory in a data directory.
const DirName = "history"

// Journal stores the history of changes on the disk of one member. Its methods are safe for
// concurrent use.
type Journal struct {
	// Set by New, then read only.
	fs   vfs.FS
	dir  string
	feed *machine.Feed
	log  *slog.Logger

	// This mutex is held while a segment is rewritten or copied. Lock it before mu.
	rewriting sync.Mutex
	// lastVerified is the name of the segment that Verify examined last. It is guarded by
	// Journal.rewriting.
	lastVerified string

	// mu is held while records are written.
	mu       sync.Mutex
	closed   bool
	position machine.FeedPosition
	progress progress
	series   [machine.SeriesCount]series
	space    Space
	// failed is set after a write error. While it is true, the journal drops new records. The next
	// Flush or Sync resets it.
	failed bool
	// unusedRemoved is true if removeUnused has deleted the leftover files since the journal last
	// loaded its segments from the disk.
	unusedRemoved bool
	// limitsAreCurrent is set by the first [Journal.Expire], which follows the replay of the log.
	limitsAreCurrent bool
	// disables records when and by whom the history was disabled. It is the content of the file
	// disabled.json. Its elements are immutable.
	disables []machine.Disable
	// reportReset is when [Journal.Expire] last cleared the field lastReport. Clearing it allows
	// the same warning to be logged again.
	reportReset kv.Time

	lastNumber     atomic.Uint64 // highest number in the name of a segment file
	copied, errors atomic.Uint64 // for the statistics: records from other members, and reported errors
	stats          atomic.Pointer[kv.JournalStats]
	lastReport     atomic.Pointer[string] // the last logged warning
}

// series contains the records of one series.
type series struct {
	// segments is sorted and has no overlaps. Queries share the slice, so it is replaced instead of
	// modified.
	segments []*segment
	// active builds the segment file that is being written, or is nil. While the Raft log is
	// replayed, finished segments may contain newer records than this one.
	active *builder
	// marks caches the sequence number, revision and times of each record in the file block that
	// [Journal.storedMark] read last.
	marks []machine.Mark
}

// New returns the journal in dir. Its files are loaded later, when the first change or query
// arrives. The caller must restore the state machine from its snapshot before then.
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

// repeatWarning is the time after which the same warning is logged again. [Journal.Expire] checks
// whether this time has passed.
const repeatWarning = time.Minute

// warn logs a message, unless it repeats the previous one within [repeatWarning].
func (j *Journal) warn(message string, args ...any) {
	last := j.lastReport.Swap(&message)
	if last == nil || *last != message {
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

// withSegments returns a new sorted list with the segments of list and the added ones.
func withSegments(list []*segment, added ...*segment) []*segment {
	list = slices.Concat(list, added)
	slices.SortFunc(list, func(a, b *segment) int { return cmp.Compare(a.prev.Seq, b.prev.Seq) })
	return list
}

// has reports whether s contains the journal record with the given sequence number.
func (s *series) has(seq uint64) bool {
	if s.active != nil && s.active.has(seq) {
		return true
	}
	if n := len(s.segments); n == 0 || s.segments[n-1].last.Seq < seq {
		return false
	}
	i, _ := slices.BinarySearchFunc(s.segments, seq, func(seg *segment, seq uint64) int { return cmp.Compare(seg.last.Seq, seq) })
	return s.segments[i].prev.Seq < seq
}

func (s *series) bytes() (n int64) {
	for _, seg := range s.segments {
		n += seg.size
	}
	if s.active != nil {
		n += s.active.written.size
	}
	return n
}

// Close writes and syncs the records that the state machine has queued for the journal, and closes
// the files. The state machine must still be open.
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

// Stats returns the statistics. It does not wait for the disk.
func (j *Journal) Stats() kv.JournalStats {
	s := *j.stats.Load()
	_, backlog := j.feed.Waiting()
	s.Waiting = backlog.Events
	s.Copied = j.copied.Load()
	s.Errors = j.errors.Load()
	return s
}

// publishStats computes the result of Stats. The caller must hold mu.
func (j *Journal) publishStats() {
	stats := new(kv.JournalStats)
	if h := j.position.History; h != nil && h.Enabled && !j.closed {
		stats.Enabled = true
		stats.Limit = j.limit()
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
