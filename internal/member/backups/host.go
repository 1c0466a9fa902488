// Package backups creates the backups of a running member, and gives scheduled backups access to
// its log and schedule.
package backups

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord/internal/member/events"
	"github.com/concord-kv/concord/internal/member/stats"
	"github.com/concord-kv/concord/internal/member/writepath"
	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/internal/storage/snapshot"
	"github.com/concord-kv/concord/internal/storage/wal"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/observe"
)

// Host gives the backup code access to the components of a member. It implements the interface
// schedule.Host.
type Host struct {
	ID        kv.MemberID
	Dir       string
	Machine   *machine.Machine
	Path      *writepath.Path
	Replica   *replica.Replica
	Log       *wal.Log
	Snapshots *snapshot.Store
	Events    *events.Events
	Hold      *LogHold

	Authorize func(context.Context, kv.Right) error
	Overview  func(context.Context) (kv.Overview, error)
	// IsNewCopy reports whether this cluster was just cloned from another cluster's data. The sign
	// is that most voters in the member list still have the addresses of the original cluster.
	IsNewCopy func() bool
	// DiskReserve returns the number of bytes by which the data directory can still grow.
	DiskReserve func() int64
	// Recoveries returns the recoveries that the cluster has gone through, oldest first.
	Recoveries func() []memberfile.Recovery

	stats     atomic.Pointer[kv.BackupStats]
	newer     atomic.Pointer[newerReport]
	scheduler atomic.Pointer[Scheduler]
}

// LogHold tells the replica which log entries await their upload. The leader retains them like
// those for a slow follower, unless its disk is full. Followers keep only the entries since their
// second newest snapshot, so a new leader can lack entries that were never uploaded.
type LogHold struct{ index atomic.Uint64 }

// NeededIndex returns the index of the first entry that awaits its upload, or 0.
func (l *LogHold) NeededIndex() uint64 { return l.index.Load() }

// KeepLogFrom asks the member to keep the log entries from index on. 0 ends the request.
func (h *Host) KeepLogFrom(index uint64) { h.Hold.index.Store(index) }

// LastRecovery returns the last recovery of the cluster. It is zero if there was none.
func (h *Host) LastRecovery() memberfile.Recovery {
	all := h.Recoveries()
	if len(all) == 0 {
		return memberfile.Recovery{}
	}
	return all[len(all)-1]
}

// Snapshot returns a snapshot with all entries that were applied before the call.
func (h *Host) Snapshot(ctx context.Context) (snapshot.Meta, error) { return h.Replica.Snapshot(ctx) }

// Leads returns the cluster ID and the current Raft term. The returned term is 0 unless this member
// is the leader.
func (h *Host) Leads() (cluster, term uint64) {
	return uint64(h.Machine.Cluster()), h.Replica.Leadership().Term
}

// KnowsLeader reports whether the member is the leader or has recently heard from it.
func (h *Host) KnowsLeader() bool { return h.Replica.Status().Leader != 0 }

// Indexes returns the index of the last applied entry and of the newest snapshot.
func (h *Host) Indexes() (applied, newestSnapshot uint64) {
	applied, _ = h.Machine.Hash()
	if list := h.Snapshots.List(); len(list) > 0 {
		newestSnapshot = list[0].Index
	}
	return applied, newestSnapshot
}

// StateHash returns the index and the hash of a state that contains all acknowledged writes.
func (h *Host) StateHash(ctx context.Context) (index, hash uint64, err error) {
	if err := h.Path.DataBarrier(ctx, kv.Strong); err != nil {
		return 0, 0, err
	}
	index, hash = h.Machine.Hash()
	return index, hash, nil
}

// Entries returns log entries; see [wal.Log.Entries].
func (h *Host) Entries(lo, hi uint64, maxBytes int64) ([]wal.Entry, error) {
	return h.Log.Entries(lo, hi, maxBytes)
}

// Term returns the term of a log entry; see [wal.Log.Term].
func (h *Host) Term(index uint64) (uint64, error) { return h.Log.Term(index) }

// SendTo writes a snapshot file to w.
func (h *Host) SendTo(index uint64, w io.Writer) error {
	// snapshotReleaser aborts the transfer if the disk is full and the snapshot has been deleted.
	// This closes the file, which would otherwise keep occupying disk space.
	return h.Snapshots.SendTo(index, snapshotReleaser{host: h, index: index, w: w})
}

type snapshotReleaser struct {
	host  *Host
	index uint64
	w     io.Writer
}

func (r snapshotReleaser) Write(b []byte) (int, error) {
	isSent := func(m snapshot.Meta) bool { return m.Index == r.index }
	if r.host.Log.DiskFull() && !slices.ContainsFunc(r.host.Snapshots.List(), isSent) {
		return 0, errors.New("the disk of the data directory is full, and the member needs the space of the snapshot")
	}
	return r.w.Write(b)
}

// CheckSpace returns an error if the backup directory dir shares a disk with the member's data, and
// that disk is nearly full.
func (h *Host) CheckSpace(dir string) error {
	// Two directories count as being on the same disk if their free space differs by at most
	// maxDifference bytes. Comparing device numbers would not work, because each subvolume of a
	// disk has its own number.
	const maxDifference, margin = 16 << 20, 64 << 20
	own := stats.DiskFree(h.Dir)
	other := stats.DiskFree(dir)
	needed := h.DiskReserve() + margin
	lacksSpace := own >= 0 && own < needed
	// Allow for writes between the two measurements.
	onSameDisk := max(own-other, other-own) <= maxDifference
	if !lacksSpace || !onSameDisk {
		return nil
	}
	return fmt.Errorf("%s is on the disk of the data directory, and the member needs the remaining %d MiB; "+
		"use another disk for backups, or free disk space", dir, own>>20)
}

// BackupEnded reports a full backup to the observers of the member.
func (h *Host) BackupEnded(b observe.Backup) {
	if f := h.Events.Hub.Load().Backup; f != nil {
		b.Revision = int64(h.Machine.Status().Revision)
		f(b)
	}
}

// SetStats sets the value of [kv.Stats.Backups].
func (h *Host) SetStats(s kv.BackupStats) { h.stats.Store(&s) }

type newerReport struct {
	backups kv.NewerBackups
	end     time.Time
}

// SetNewer sets the value that [kv.BackupStats.Newer] has until end.
func (h *Host) SetNewer(b kv.NewerBackups, end time.Time) {
	h.newer.Store(&newerReport{backups: b, end: end})
}

// Stats returns the statistics that were last passed to SetStats. The field Failure is set only on
// the leader.
func (h *Host) Stats() (s kv.BackupStats) {
	if last := h.stats.Load(); last != nil {
		s = *last
	}
	if newer := h.newer.Load(); newer != nil && time.Now().Before(newer.end) {
		s.Newer = newer.backups
	}
	if _, term := h.Leads(); term == 0 {
		s.Failure = ""
	}
	return s
}
