package member

import (
	"context"
	"io"
	"math"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord/internal/journal"
	"github.com/concord-kv/concord/internal/member/stats"
	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/internal/wakeup"
	"github.com/concord-kv/concord/kv"
)

// memberJournal connects the journal to the state machine of a member.
type memberJournal struct {
	*journal.Journal
	feed *machine.Feed
	// replayEnd is the last index of the log when the member started.
	replayEnd uint64
	// restored is true when the state machine has been restored from the disk.
	restored atomic.Bool
	// queries contains a value for each running query.
	queries chan struct{}
}

// openJournal opens the journal, and returns m with the calls that the journal needs.
func (n *Node) openJournal(m replica.Machine) replica.Machine {
	feed := n.machine.OpenFeed()
	n.journal = &memberJournal{
		Journal: journal.New(n.cfg.Hooks.Files, filepath.Join(n.cfg.Dir, journal.DirName), feed, n.log),
		feed:    feed, replayEnd: n.wal.LastIndex(), queries: make(chan struct{}, maxHistoryQueries),
	}
	n.onClose("journal", func() error {
		if n.journal.restored.Load() {
			n.journal.Close()
		}
		return nil
	})
	return journaledMachine{m, n.journal}
}

type journaledMachine struct {
	replica.Machine
	journal *memberJournal
}

// Apply waits for the journal during the replay of the log, which is faster than any client.
func (m journaledMachine) Apply(at replica.Position, commands [][]byte, results []any) {
	m.Machine.Apply(at, commands, results)
	if at.Index <= m.journal.replayEnd {
		if batches, _ := m.journal.feed.Waiting(); batches > 1 {
			m.journal.Drain()
		}
	}
}

// Snapshot syncs the journal before the snapshot is complete, because a restart no longer replays the earlier entries.
func (m journaledMachine) Snapshot() (write func(io.Writer) error, release func()) {
	writeState, release := m.Machine.Snapshot()
	return func(w io.Writer) error {
		err := writeState(w)
		m.journal.Sync()
		return err
	}, release
}

const (
	// journalDelay is how long the writer collects records.
	journalDelay = 20 * time.Millisecond
	// journalFlush is the time after which an incomplete block is written.
	journalFlush = 5 * time.Second
	// journalVerify is the interval at which the checksums of one segment are compared.
	journalVerify = time.Minute
)

// writeJournal passes the events of the state machine to the journal.
func (n *Node) writeJournal(ctx context.Context) error {
	var flush <-chan time.Time
	delay := time.NewTimer(0)
	defer delay.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-flush:
			n.journal.Flush()
			flush = nil
		case <-n.journal.feed.Ready():
			delay.Reset(journalDelay)
			continue
		case <-delay.C:
			n.journal.Drain()
			if flush == nil {
				flush = time.After(journalFlush)
			}
		}
		if batches, _ := n.journal.feed.Waiting(); batches > 0 {
			delay.Reset(0)
		}
	}
}

// replayed reports whether the state is at least as new as before the start of the member.
func (n *Node) replayed() bool {
	return n.timeline.caughtUp.Load() || uint64(n.machine.Status().Applied) >= n.journal.replayEnd
}

// maintainJournal removes old and purged records, and verifies the files.
func (n *Node) maintainJournal(ctx context.Context) error {
	var entryTime kv.Time
	var entrySeen, verified time.Time
	for {
		changed := n.machine.ConfigChanged()
		again := true
		if n.replayed() {
			// The state has the cluster time of the last entry, which can be old in an idle cluster.
			if t := n.machine.Status().Time; t != entryTime || entrySeen.IsZero() || n.replica.Status().Leader == 0 {
				entryTime, entrySeen = t, time.Now()
			}
			n.journal.Purge(ctx)
			again = n.journal.Expire(entryTime.Add(time.Since(entrySeen)))
			if time.Since(verified) >= journalVerify {
				n.journal.Verify()
				verified = time.Now()
			}
		}
		var tick <-chan time.Time
		if again || n.machine.History().Enabled {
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
	// fullDiskStep is the size by which the journal shrinks while the log cannot allocate space.
	fullDiskStep = 32 << 20
	// smallJournal is the size that the journal may have until the log cannot allocate space. Its removal would
	// lose the latest changes, and free too little for a snapshot.
	smallJournal = 1 << 20
)

// journalSpace returns the limits that the disk sets for the journal. The journal uses at most a tenth of the
// file system, and leaves space for the next snapshot and for the log.
func (n *Node) journalSpace() journal.Space {
	s := n.machine.Status()
	d := journalDisk{
		journal: n.journal.Stats().Bytes, snapshot: min(s.MemoryBytes, s.LiveBytes+s.HistoryBytes+32*s.Keys), logFull: n.wal.DiskFull(),
	}
	d.size, d.free = stats.DiskSpace(n.cfg.Dir)
	return d.space()
}

// journalDisk contains the bytes of a file system, of the journal and of the next snapshot. size is 0 if it is unknown.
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
		space.Budget = min(space.Budget, d.journal-fullDiskStep)
	}
	return space
}

// limitJournal applies the limits of the disk. If the journal is too large, it removes heartbeats. It returns
// the size to which the journal must still shrink, and false if that is not necessary.
func (n *Node) limitJournal() (size int64, tooLarge bool) {
	if !n.machine.History().Enabled {
		return math.MaxInt64, false
	}
	space := n.journalSpace()
	n.journal.SetSpace(space)
	return space.Budget, n.journal.Stats().Bytes > max(space.Budget, 0) && !n.journal.Shrink(space.Budget, kv.SeriesBusy)
}

// maxRetainedForJournal is the size of the compacted changes that a slow journal may retain while memory is full.
const maxRetainedForJournal = 16 << 20
