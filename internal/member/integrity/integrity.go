// Package integrity checks the data directory of a running member, and repairs damage from the
// state in memory.
package integrity

import (
	"cmp"
	"context"
	"errors"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord/internal/diagnosis/logged"
	"github.com/concord-kv/concord/internal/member/stats"
	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/internal/storage/snapshot"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/internal/storage/wal"
	"github.com/concord-kv/concord/internal/sys/attempts"
	"github.com/concord-kv/concord/internal/sys/backoff"
	"github.com/concord-kv/concord/internal/sys/wakeup"
	"github.com/concord-kv/concord/kv"
)

// Host gives the background loops of [Loops] access to the components of their member.
type Host struct {
	Files           vfs.FS
	Dir             string // independent of the working directory
	ElectionTimeout time.Duration
	WAL             *wal.Log
	Snapshots       *snapshot.Store
	Replica         *replica.Replica
	Log             *slog.Logger
	Quarantined     func() bool
	// SaveIdentity writes member.json from memory.
	SaveIdentity func() error
	// OthersServe reports whether a majority of the voters works without this member.
	OthersServe func(context.Context) bool
}

// checker detects problems with the member's storage, such as a full disk or a damaged file. It
// reports them to the replica.
type checker struct {
	host   Host
	unit   time.Duration // the election timeout, unless that is very short
	logDir vfs.Identity  // of the directory of the log at the start

	detached   atomic.Bool               // the data directory was deleted, moved or replaced
	unwritable atomic.Bool               // the last test write has failed
	damaged    atomic.Bool               // a file is damaged or missing, and is not yet replaced
	full       atomic.Bool               // less than minFree bytes are free
	probeStart atomic.Pointer[time.Time] // the start of the running test write, or nil
}

const (
	poll = time.Second / 4
	// minFree is the free disk space below which the disk counts as full. It is the size of a log
	// segment: with less space, the Raft log can write only to the files that it has already
	// allocated.
	minFree = 16 << 20

	// These times are multiples of checker.unit.
	probeInterval = 2 // between two test writes
	probeLimit    = 2 // after which a test write counts as stalled
	// lossDelay is the minimum time that a member keeps running after its data directory was
	// deleted, because its memory may hold the last copy of the data. The unit is normally one
	// election timeout; see checker.unit.
	lossDelay = 5
	minPause  = 20 // between two checks of all files

	// readRate is the maximum speed at which the periodic check of all data files reads them.
	// averageRate is the maximum average speed, including the pauses between two checks. Both are
	// in bytes per second.
	readRate    = 16 << 20
	averageRate = 256 << 10
)

// Loops returns the background loops that check and repair the data directory. Run each in its own
// goroutine, so that a hung disk cannot block the loop that reports faults.
//
// beforeStop repairs damaged files one last time. Call it before a clean stop, while the replica
// still runs.
func Loops(h Host) (loops []func(context.Context) error, beforeStop func()) {
	c := &checker{host: h, unit: max(h.ElectionTimeout, 2*poll)}
	c.logDir, _ = vfs.Identify(h.Files, filepath.Join(h.Dir, "wal"))
	return []func(context.Context) error{c.publish, c.watchDirectory, c.probeDisk, c.checkFiles, c.repair}, c.lastRepair
}

func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
		return false
	case <-wakeup.After(d):
		return true
	}
}

// publish regularly tells the Raft replica the most serious current problem of the data directory,
// such as a hung or full disk.
func (c *checker) publish(ctx context.Context) error {
	for sleep(ctx, poll) {
		fault := replica.NoFault
		started := c.probeStart.Load()
		probeHangs := started != nil && time.Since(*started) > probeLimit*c.unit
		switch {
		case c.detached.Load():
			fault = replica.FaultNoDirectory
		case c.unwritable.Load() || probeHangs:
			fault = replica.FaultStalled
		case c.host.WAL.DiskFull() || c.full.Load():
			fault = replica.FaultFull
		case c.damaged.Load():
			fault = replica.FaultDamaged
		case c.host.Quarantined():
			fault = replica.FaultQuarantined
		}
		c.host.Replica.SetFault(fault)
	}
	return nil
}

// watchDirectory stops the member with an error if its data directory was deleted, moved or
// replaced.
func (c *checker) watchDirectory(ctx context.Context) error {
	h := &c.host
	since := time.Now()
	for sleep(ctx, min(c.unit, time.Second)) {
		detached := c.isDetached()
		if !detached {
			c.sampleFiles()
		}
		wasDetached := c.detached.Swap(detached)
		switch {
		case detached && !wasDetached:
			since = time.Now()
			h.Log.Error("the data directory was deleted, moved or replaced; this member stores no more writes", "dir", h.Dir)
		// This member's memory may hold the last copy of the data. Do not stop until the other
		// voters have a quorum without it.
		case detached && time.Since(since) > lossDelay*c.unit && h.OthersServe(ctx):
			return kv.Errorf(kv.DataLoss, "the data directory %s was deleted, moved or replaced while the member was running; "+
				"the other members have the data: start this member again", h.Dir)
		}
	}
	return nil
}

// isDetached reports whether the directory of the Raft log was deleted or replaced. If only a log
// file was deleted, isDetached marks the log for repair and returns false.
func (c *checker) isDetached() bool {
	h := &c.host
	dir := filepath.Join(h.Dir, "wal")
	detached := h.WAL.Detached(dir)
	now, _ := vfs.Identify(h.Files, dir)
	if detached && c.logDir.Same(now) {
		abandoned := h.WAL.AbandonDeleted(dir)
		if abandoned {
			wasDamaged := c.damaged.Swap(true)
			if !wasDamaged {
				h.Log.Error(logged.LogDeleted, "dir", dir)
			}
		}
		detached = !abandoned && h.WAL.Detached(dir)
	}
	return detached
}

// lacks reports whether a file or directory is certainly missing in the data directory.
func (c *checker) lacks(name string) bool {
	_, err := vfs.Identify(c.host.Files, filepath.Join(c.host.Dir, name))
	return c.logDir.IsKnown() && errors.Is(err, os.ErrNotExist)
}

// sampleFiles is a quick check for files that another program has deleted or overwritten. It finds
// them much earlier than the complete check in checkFiles.
func (c *checker) sampleFiles() {
	h := &c.host
	log := filepath.Join(h.Dir, "wal")
	missing := h.Snapshots.Incomplete(filepath.Join(h.Dir, "snap"))
	logOrSnapshotChanged := h.WAL.Overwritten(log) || len(missing) > 0
	foundDamage := logOrSnapshotChanged || c.lacks("snap") || c.lacks(memberfile.Name)
	if !foundDamage || h.WAL.Detached(log) { // watchDirectory handles the loss of the whole directory
		return
	}
	for _, index := range missing {
		_, _ = h.Snapshots.Check(filepath.Join(h.Dir, "snap"), index, io.Discard) // records the damage
	}
	c.checkIdentity()
	wasDamaged := c.damaged.Swap(true)
	if !wasDamaged {
		h.Log.Error(logged.FileDeleted, "dir", h.Dir)
	}
}

// probeDisk regularly makes a test write to the data directory while no entries are appended to the
// Raft log. Otherwise a member with a hung or full disk would appear healthy until the next write
// of a client.
func (c *checker) probeDisk(ctx context.Context) error {
	var loggedIndex uint64 // the last index of the log at the previous check
	for idle := 0; sleep(ctx, c.unit); idle++ {
		size, free := stats.Space(c.host.Files, c.host.Dir)
		c.full.Store(size > 0 && free < minFree)
		s := c.host.Replica.Status()
		if s.LastIndex != loggedIndex && !c.unwritable.Load() {
			loggedIndex = s.LastIndex
			idle = 0
		}
		isDue := idle%probeInterval == 1
		hasPeers := len(s.Voters)+len(s.Learners) > 1
		if !isDue || !hasPeers || c.detached.Load() {
			continue
		}
		c.probeStart.Store(new(time.Now()))
		err := memberfile.ProbeDisk(c.host.Files, c.host.Dir)
		c.probeStart.Store(nil)
		wasUnwritable := c.unwritable.Swap(err != nil)
		if err != nil && !wasUnwritable {
			c.host.Log.Error(logged.Unwritable, "error", err)
		}
	}
	return nil
}

// pacer is an io.Writer that discards its input. It accepts at most readRate bytes per second, and
// so limits how fast files are checked.
type pacer struct {
	ctx   context.Context
	bytes int64 // all input
	paid  int64 // the input for which Write has already waited
}

func (p *pacer) Write(b []byte) (int, error) {
	p.bytes += int64(len(b))
	for p.bytes-p.paid >= readRate/4 {
		if !sleep(p.ctx, time.Second/4) {
			return 0, p.ctx.Err()
		}
		p.paid += readRate / 4
	}
	return len(b), nil
}

// checkFiles regularly verifies member.json, the log and the snapshots.
func (c *checker) checkFiles(ctx context.Context) error {
	h := &c.host
	var pause time.Duration
	for sleep(ctx, max(pause, minPause*h.ElectionTimeout)) {
		read := &pacer{ctx: ctx}
		if c.damaged.Load() || h.WAL.Detached(filepath.Join(h.Dir, "wal")) {
			continue
		}
		c.checkIdentity()
		if damage := c.findDamage(read); damage != nil {
			h.Log.Error(logged.DataDamaged, "error", damage)
			c.damaged.Store(true)
		}
		pause = time.Duration(read.bytes/averageRate) * time.Second
	}
	return nil
}

// checkIdentity writes member.json again if it is damaged or missing.
func (c *checker) checkIdentity() {
	_, err := memberfile.Load(c.host.Files, c.host.Dir)
	_, damaged := errors.AsType[*memberfile.CorruptError](err)
	if damaged || errors.Is(err, os.ErrNotExist) {
		saveErr := c.host.SaveIdentity()
		c.host.Log.Error(logged.IdentityDamaged, "error", saveErr)
	}
}

// findDamage reads the log and the snapshots, and returns an error if any of them is damaged. It
// ignores errors that are not damage, such as a lack of file descriptors.
func (c *checker) findDamage(read *pacer) (damage error) {
	h := &c.host
	if err := h.WAL.Check(filepath.Join(h.Dir, "wal"), read); h.WAL.Damaged() {
		damage = err
	}
	for _, m := range h.Snapshots.List() {
		_, _ = h.Snapshots.Check(filepath.Join(h.Dir, "snap"), m.Index, read)
	}
	for _, err := range h.Snapshots.Damaged() {
		damage = errors.Join(damage, err)
	}
	return damage
}

// repair takes new snapshots until the member no longer needs any damaged file. One snapshot may
// not be sufficient, because a damaged log segment can contain entries that are newer than that
// snapshot.
func (c *checker) repair(ctx context.Context) error {
	h := &c.host
	var failures attempts.Reminder
	for pause := 2 * poll; sleep(ctx, pause); pause = backoff.Next(pause, 0, time.Minute) {
		if c.damaged.Load() && !c.hasDamagedFiles() && !c.lacks("snap") {
			c.damaged.Store(false)
			failures.End()
			h.Log.Warn("the damaged data was replaced; check the disk", "dir", h.Dir)
		}
		if !c.damaged.Load() || !c.canRepair() {
			pause = poll
			continue
		}
		err := c.replaceFiles(ctx)
		if err != nil && ctx.Err() == nil && failures.IsDue() {
			h.Log.Error("cannot replace the damaged data; retrying", "error", err)
		}
	}
	return nil
}

func (c *checker) hasDamagedFiles() bool {
	return c.host.WAL.Damaged() || len(c.host.Snapshots.Damaged()) > 0
}

func (c *checker) canRepair() bool {
	return c.trustsMemory() && !c.detached.Load() && !c.lacks("wal")
}

// trustsMemory reports whether files may be repaired from the state in memory. A quarantined
// member's state may be wrong, so a repair could replace good files with bad data.
func (c *checker) trustsMemory() bool { return !c.host.Quarantined() }

func (c *checker) replaceFiles(ctx context.Context) error {
	h := &c.host
	if err := h.Files.MkdirAll(filepath.Join(h.Dir, "snap")); err != nil {
		return err
	}
	if _, err := h.Replica.Snapshot(ctx); err != nil {
		return err
	}
	return h.Replica.FreeDiskSpace(ctx)
}

// lastRepair runs just before a clean shutdown, and rewrites damaged files from the state in
// memory. This is the last chance to do so, because the shutdown discards that state.
func (c *checker) lastRepair() {
	h := &c.host
	ctx, cancel := context.WithTimeout(context.Background(), minPause*c.unit)
	defer cancel()
	if !c.logDir.IsKnown() || !c.trustsMemory() || c.isDetached() {
		return
	}
	c.sampleFiles()
	for c.hasDamagedFiles() {
		if err := cmp.Or(ctx.Err(), c.replaceFiles(ctx)); err != nil {
			h.Log.Error("cannot replace the damaged data before the stop", "error", err)
			return
		}
		sleep(ctx, poll/5) // the log removes its files in the background
	}
}
