package member

import (
	"context"
	"time"

	"github.com/concord-kv/concord/internal/diagnosis/logged"
	"github.com/concord-kv/concord/internal/member/journaling"
	"github.com/concord-kv/concord/internal/member/stats"
	"github.com/concord-kv/concord/internal/sys/posix"
	"github.com/concord-kv/concord/internal/sys/wakeup"
	"github.com/concord-kv/concord/observe"
)

// diskPoll is the interval at which the member checks whether a full disk has space again.
const diskPoll = time.Second / 4

// watchDiskSpace logs when the disk becomes full and when it has space again.
func (n *Node) watchDiskSpace(ctx context.Context) error {
	full := false
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-wakeup.After(diskPoll):
		}
		was := full
		full = n.wal.DiskFull()
		if !full {
			if was {
				n.events.Disk(observe.DiskRecovered)
				n.log.Info("the disk has space again; writes are accepted")
			}
			continue
		}
		if !was {
			n.events.Disk(observe.DiskFull)
			n.logAllocationError()
		}
		n.wal.RetryAllocation()
	}
}

func (n *Node) logAllocationError() {
	err := n.wal.AllocationError()
	if posix.LacksDescriptors(err) {
		n.log.Error("the process has too many open files; writes that increase the data are rejected until it closes some", "error", err)
		return
	}
	n.log.Error(logged.DiskFull,
		"dir", n.cfg.Dir, "error", err)
}

// maxDiskUse returns the disk use in bytes above which the member removes old files. The result is
// 3 times the size of the data in memory, plus 192 MiB. The documented limit is 64 MiB higher,
// because writes continue during the removal.
//
// If the disk has only one snapshot, the factor is 2 instead of 3. The member must then write
// another snapshot before it can remove files. That snapshot is at most as large as the data in
// memory.
func (n *Node) maxDiskUse() int64 {
	data := n.machine.MemoryBytes()
	times := int64(3)
	if len(n.snapshots.List()) < 2 {
		times--
	}
	return times*data + 192<<20
}

func (n *Node) diskUse() int64 {
	used := n.wal.DiskSize()
	for _, m := range n.snapshots.List() {
		used += m.Size
	}
	return used
}

// logHeadroom is the free space that the log needs for its next two files, in bytes.
const logHeadroom = 34 << 20

// snapshotSpace reports whether the next snapshot fits on the disk, and whether it would leave too
// little space for the next files of the log.
func (n *Node) snapshotSpace() (fits, isLow bool) {
	size, free := stats.Space(n.cfg.Hooks.Files, n.cfg.Dir)
	if size <= 0 {
		return true, false
	}
	snapshot := journaling.SnapshotSize(n.machine)
	return snapshot < free, free < snapshot+logHeadroom
}

// limitDiskUse removes old files if the disk is nearly full, or if they use too much space: first
// the heartbeats in the journal, then old snapshots and log entries, and then the rest of the
// journal. A removal of snapshots is expensive, because it may have to write a new snapshot first.
// If it frees no space, limitDiskUse therefore waits ten times as long as the removal took before
// it tries again, unless half of the data has been deleted.
func (n *Node) limitDiskUse(ctx context.Context) error {
	var notBefore time.Time
	var dataAtFailure int64
	var released uint64 // a snapshot has replaced the files of the log before the one with this number
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-wakeup.After(diskPoll):
		}
		used := n.diskUse()
		data := n.machine.MemoryBytes()
		oldest, current := n.wal.SegmentNumbers()
		hasObsoleteLog := current > max(oldest, released)
		takesSnapshot := len(n.snapshots.List()) < 2
		mayTry := !time.Now().Before(notBefore) || data < dataAtFailure/2
		_, journalTooLarge := n.journal.Limit()
		snapshotFits, diskIsLow := n.snapshotSpace()
		// A snapshot that does not fit would only fill the disk. But its size is an estimate,
		// and only a snapshot releases the log, so the member tries before it loses writes or
		// its history.
		isUrgent := journalTooLarge || n.wal.DiskFull()
		needsSpace := isUrgent || used > n.maxDiskUse() || hasObsoleteLog && diskIsLow
		canRemove := !takesSnapshot || snapshotFits || isUrgent
		if needsSpace && canRemove && mayTry {
			began := time.Now()
			err := n.replica.FreeDiskSpace(ctx)
			if err != nil {
				n.log.Debug("cannot remove old snapshots and log entries", "error", err)
			} else if takesSnapshot {
				released = current
			}
			freed := err == nil && (hasObsoleteLog || n.diskUse() < used)
			if !freed {
				notBefore = time.Now().Add(max(time.Second, 10*time.Since(began)))
				dataAtFailure = data
			} else if hasObsoleteLog || n.wal.DiskFull() {
				continue // the log needs a moment to remove its files, and to notice the free space
			}
		}
		if journalTooLarge && ctx.Err() == nil {
			n.journal.FreeDisk()
		}
	}
}
