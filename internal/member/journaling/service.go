// Package journaling runs a member's journal, the history of key changes on disk. It writes the
// journal, limits its size, copies missing parts from other members, and checks the permissions of
// history queries.
package journaling

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"math"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord/internal/journal"
	"github.com/concord-kv/concord/internal/keys/clusterclock"
	"github.com/concord-kv/concord/internal/member/stats"
	"github.com/concord-kv/concord/internal/member/writepath"
	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/internal/sys/attempts"
	"github.com/concord-kv/concord/internal/sys/wakeup"
	"github.com/concord-kv/concord/kv"
)

// Host gives a [Service] access to the components of its member.
type Host struct {
	ID     kv.MemberID
	Dir    string // the data directory
	Files  vfs.FS
	Limits kv.Limits
	Log    *slog.Logger
	Path   *writepath.Path
	WAL    interface {
		LastIndex() uint64
		DiskFull() bool
	}
	// TrustsClocks turns the detection of wrong clocks off, for tests that advance the cluster
	// time.
	TrustsClocks bool
	// CheckClock returns an error if the other members contradict the wall clock of this one.
	CheckClock func(context.Context) error
	// Done is closed when the member has ended.
	Done <-chan struct{}

	// Leader returns 0 if no leader is known.
	Leader func() kv.MemberID

	Caller    func(context.Context) *kv.Caller
	Authorize func(context.Context, kv.Right) error
	// Failed tells the member's observers that a history query has failed with the given error.
	Failed func(context.Context, error)

	PeerAddrs func(kv.Member) []string
	// These functions send a request to another member:
	//   - CallAddr uses one address, and ends after [peercall.Timeout].
	//   - CallMember tries all addresses of the member at once. Its timeout is CallLimit.
	CallAddr   func(ctx context.Context, addr string, request, response any) error
	CallMember func(context.Context, kv.Member, Request) (*Response, error)
	// CallLimit returns the timeout for a quick request to a member.
	CallLimit       func(kv.MemberID) time.Duration
	ElectionTimeout time.Duration
}

// Service maintains a member's journal, the history of changes on disk, and implements
// [kv.History]. It is safe for concurrent use.
type Service struct {
	host    Host
	machine *machine.Machine
	journal *journal.Journal
	feed    *machine.Feed
	// replayEnd is the last index of the log when the member started.
	replayEnd uint64
	// queries is a semaphore that limits how many queries of the change history run at once.
	queries chan struct{}
	// silent lists the members that did not answer when asked which history records they lack. It
	// maps the member ID to the time of the last failed request.
	silent sync.Map
	// lastEntry is the newest cluster time that Maintain has seen, and when it has first seen it.
	lastEntry atomic.Pointer[clusterclock.Reading]
}

// New returns the service that keeps the journal of the state machine m. Call it before m applies
// any log entry or snapshot.
func New(host Host, m *machine.Machine) *Service {
	feed := m.OpenFeed()
	return &Service{
		host: host, machine: m, journal: journal.New(host.Files, filepath.Join(host.Dir, journal.DirName), feed, host.Log),
		feed: feed, replayEnd: host.WAL.LastIndex(), queries: make(chan struct{}, maxHistoryQueries),
	}
}

// Close syncs and closes the journal. Call it only after the state machine has loaded its state,
// and before the state machine is closed.
func (s *Service) Close() error {
	s.journal.Close()
	return nil
}

// Stats returns the statistics of the journal.
func (s *Service) Stats() kv.JournalStats { return s.journal.Stats() }

// Wrap returns a state machine that behaves like m, but also maintains the journal (the change
// history on disk). It waits for the journal during log replay, and syncs the journal with each
// snapshot.
func (s *Service) Wrap(m replica.Machine) replica.Machine { return journaledMachine{Machine: m, s: s} }

type journaledMachine struct {
	replica.Machine
	s *Service
}

// Apply applies a log entry. During the log replay at startup, it also waits for the journal (the
// change history on disk) to catch up, because entries then arrive faster than in normal operation.
func (m journaledMachine) Apply(at replica.Position, commands [][]byte, results []any) {
	m.Machine.Apply(at, commands, results)
	if at.Index <= m.s.replayEnd {
		if batches, _ := m.s.feed.Waiting(); batches > 1 {
			m.s.journal.Drain()
		}
	}
}

// Snapshot is like the state machine's Snapshot, but writing the snapshot also syncs the journal to
// disk.
func (m journaledMachine) Snapshot() (write func(io.Writer) error, release func()) {
	writeState, release := m.Machine.Snapshot()
	return func(w io.Writer) error {
		err := writeState(w)
		// Sync the journal (the change history) to disk before the snapshot is complete. After a
		// crash, the log is replayed only from the snapshot on, so earlier journal records could
		// not be rebuilt.
		m.s.journal.Sync()
		return err
	}, release
}

const (
	// journalDelay is how long [Service.Write] collects records before it passes them to the
	// journal.
	journalDelay = 20 * time.Millisecond
	// journalFlush is the time after which the journal writes a partly filled block of records from
	// memory to its file.
	journalFlush = 5 * time.Second
	// journalVerify is the interval at which the journal verifies the checksums of one of its
	// segment files.
	journalVerify = time.Minute
)

// Write records the state machine's changes in the journal (the change history on disk) until ctx
// ends.
func (s *Service) Write(ctx context.Context) error {
	var flush <-chan time.Time
	delay := time.NewTimer(0)
	defer delay.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-flush:
			s.journal.Flush()
			flush = nil
		case <-s.feed.Ready():
			delay.Reset(journalDelay)
			continue
		case <-delay.C:
			s.journal.Drain()
			if flush == nil {
				flush = time.After(journalFlush)
			}
		}
		if batches, _ := s.feed.Waiting(); batches > 0 {
			delay.Reset(0)
		}
	}
}

// replayed reports whether the member has finished replaying its Raft log, so that its state is at
// least as new as before the restart.
func (s *Service) replayed() bool {
	return s.host.Path.CaughtUp() || uint64(s.machine.Status().Applied) >= s.replayEnd
}

// now returns the present time. It estimates the cluster time as the timestamp of the last log
// entry, plus the time that has passed since then with a leader.
func (s *Service) now() journal.Now {
	now := journal.Now{Wall: time.Now(), Cluster: s.machine.Status().Time, Trusted: s.host.TrustsClocks}
	if last := s.lastEntry.Load(); last != nil && last.Cluster == now.Cluster {
		now.Cluster = now.Cluster.Add(time.Since(last.Local))
	}
	return now
}

var errFiles = errors.New("files of the journal cannot be written or read; the log names them")

// Maintain runs the background upkeep of the change history on disk. It deletes expired records,
// erases purged values, and checks the files for damage.
func (s *Service) Maintain(ctx context.Context) error {
	var verified time.Time
	var failures uint64
	for {
		changed := s.machine.ConfigChanged()
		again := true
		if s.replayed() {
			t := s.machine.Status().Time
			if last := s.lastEntry.Load(); last == nil || last.Cluster != t || s.host.Leader() == 0 {
				s.lastEntry.Store(&clusterclock.Reading{Cluster: t, Local: time.Now()})
			}
			s.journal.Purge(ctx)
			again = s.journal.Expire(s.now().Cluster)
			if time.Since(verified) >= journalVerify {
				s.journal.Verify()
				verified = time.Now()
			}
		}
		var failure error
		if now := uint64(s.journal.Stats().Errors); now != failures && !s.host.WAL.DiskFull() {
			failures = now
			failure = errFiles
		}
		attempts.Record(ctx, "the storage of the history", failure)
		var tick <-chan time.Time
		if again || s.machine.History().Enabled {
			tick = wakeup.After(time.Second)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		case <-tick:
		}
	}
}

const (
	// logReserve is the free space that the journal leaves for new files of the Raft log.
	logReserve = 128 << 20
	// fullDiskStep is the number of bytes that are deleted from the journal at a time while the
	// disk is too full for the Raft log.
	fullDiskStep = 32 << 20
	// A journal of at most smallJournal bytes is kept even on a full disk. Deleting it would lose
	// the latest history, and free too little space for a snapshot or a file of the Raft log.
	smallJournal = 1 << 20
)

// journalSpace returns the limits that the disk sets for the journal. The journal uses at most a
// tenth of the file system, and leaves space for the next snapshot and for the log.
func (s *Service) journalSpace() journal.Space {
	d := journalDisk{journal: s.journal.Stats().Bytes, snapshot: SnapshotSize(s.machine), logFull: s.host.WAL.DiskFull()}
	d.size, d.free = stats.Space(s.host.Files, s.host.Dir)
	return d.space()
}

// SnapshotSize estimates the size of the next snapshot of m, in bytes.
func SnapshotSize(m *machine.Machine) int64 {
	s := m.Status()
	return min(s.MemoryBytes, s.LiveBytes+s.HistoryBytes+32*s.Keys)
}

// journalDisk describes the disk that holds the journal, in bytes: its total size (0 if unknown),
// its free space, the size of the journal, and the size of the next snapshot.
type journalDisk struct {
	size, free, journal, snapshot int64
	logFull                       bool
}

func (d journalDisk) space() journal.Space {
	space := journal.Unlimited
	if d.size > 0 {
		space = journal.Space{Limit: d.size / 10, Budget: max(smallJournal, d.journal+d.free-d.snapshot-min(logReserve, d.size/8))}
	}
	if d.logFull {
		space.Budget = max(smallJournal, min(space.Budget, d.journal-fullDiskStep))
	}
	return space
}

// Limit shrinks the journal if it exceeds its disk budget. It deletes only records of frequent,
// automatic writes ([kv.SeriesBusy]). It returns the budget in bytes, and whether the journal is
// still too large.
func (s *Service) Limit() (size int64, tooLarge bool) {
	if !s.machine.History().Enabled {
		return math.MaxInt64, false
	}
	space := s.journalSpace()
	s.journal.SetSpace(space)
	if s.journal.Stats().Bytes <= max(space.Budget, 0) {
		return space.Budget, false
	}
	fits := s.journal.Shrink(space.Budget, kv.SeriesBusy)
	return space.Budget, !fits
}

// maxRetainedForJournal is how many bytes of old values the queue of unwritten history records may
// retain while the member is short of memory. Compaction cannot free these values; see
// [Service.FreeMemory].
const maxRetainedForJournal = 16 << 20

// FreeMemory discards history records that are still queued for the journal on disk. It does so
// only if they hold more than maxRetainedForJournal bytes of memory.
func (s *Service) FreeMemory() { s.feed.Shed(maxRetainedForJournal) }

// FreeDisk shrinks the change history on disk to its permitted size. It first calls
// [Service.Limit], which deletes only records of frequent, automatic writes. If that is not enough,
// FreeDisk deletes other records too.
func (s *Service) FreeDisk() {
	if size, tooLarge := s.Limit(); tooLarge {
		s.journal.Shrink(size, kv.SeriesMain|kv.SeriesAdmin)
	}
}
