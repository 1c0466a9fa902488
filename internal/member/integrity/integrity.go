// Package integrity checks the data directory of a running member, and repairs damage from the state in memory.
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

	"github.com/concord-kv/concord/internal/member/stats"
	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/internal/storage/snapshot"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/internal/storage/wal"
	"github.com/concord-kv/concord/internal/sys/backoff"
	"github.com/concord-kv/concord/internal/sys/wakeup"
	"github.com/concord-kv/concord/kv"
)

// Host contains the parts of a member that [Loops] needs.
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

// checker tells the replica about the faults of its storage.
type checker struct {
	host                                Host
	unit                                time.Duration // the election timeout, unless that is very short
	detached, unwritable, damaged, full atomic.Bool
	logDir                              vfs.Identity // at the start
	probeStart                          atomic.Pointer[time.Time]
}

const (
	poll = time.Second / 4
	// minFree is the size of a log segment. With less space, only the files that the log has prepared accept writes.
	minFree = 16 << 20
	// These times are in units.
	probeInterval, probeLimit = 2, 2
	lossDelay                 = 5  // the same command may delete the directories of the other members too
	minPause                  = 20 // between two checks of all files
	// These rates are in bytes per second.
	readRate, averageRate = 16 << 20, 256 << 10
)

// Loops returns the background loops. They are separate, because a hung disk blocks all but the first.
// beforeStop must be called while the replica runs.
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

func (c *checker) publish(ctx context.Context) error {
	for sleep(ctx, poll) {
		fault := replica.NoFault
		switch started := c.probeStart.Load(); {
		case c.detached.Load():
			fault = replica.FaultNoDirectory
		case c.unwritable.Load() || started != nil && time.Since(*started) > probeLimit*c.unit:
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

// watchDirectory ends a member that has lost its directory, unless its memory may contain the last copy of the data.
func (c *checker) watchDirectory(ctx context.Context) error {
	h := &c.host
	for since := time.Now(); sleep(ctx, min(c.unit, time.Second)); {
		detached := c.isDetached()
		if !detached {
			c.sampleFiles()
		}
		switch was := c.detached.Swap(detached); {
		case detached && !was:
			since = time.Now()
			h.Log.Error("the data directory was deleted, moved or replaced; this member stores no more writes", "dir", h.Dir)
		case detached && time.Since(since) > lossDelay*c.unit && h.OthersServe(ctx):
			return kv.Errorf(kv.DataLoss, "the data directory %s was deleted, moved or replaced while the member was running; "+
				"the other members have the data: start this member again", h.Dir)
		}
	}
	return nil
}

// isDetached reports whether the directory is lost. A deleted log file in the same directory is only damage.
func (c *checker) isDetached() bool {
	h := &c.host
	dir := filepath.Join(h.Dir, "wal")
	detached := h.WAL.Detached(dir)
	now, _ := vfs.Identify(h.Files, dir)
	if detached && c.logDir.Same(now) {
		abandoned := h.WAL.AbandonDeleted(dir)
		if abandoned && !c.damaged.Swap(true) {
			h.Log.Error("a log file was deleted; replacing it with a snapshot of the memory", "dir", dir)
		}
		detached = !abandoned && h.WAL.Detached(dir)
	}
	return detached
}

func (c *checker) lacks(name string) bool {
	_, err := vfs.Identify(c.host.Files, filepath.Join(c.host.Dir, name))
	return c.logDir.IsKnown() && errors.Is(err, os.ErrNotExist)
}

// sampleFiles finds the files that another program has deleted or overwritten, long before checkFiles would.
func (c *checker) sampleFiles() {
	h := &c.host
	log := filepath.Join(h.Dir, "wal")
	missing := h.Snapshots.Incomplete(filepath.Join(h.Dir, "snap"))
	if !h.WAL.Overwritten(log) && len(missing) == 0 && !c.lacks("snap") && !c.lacks(memberfile.Name) || h.WAL.Detached(log) {
		return
	}
	for _, index := range missing {
		_, _ = h.Snapshots.Check(filepath.Join(h.Dir, "snap"), index, io.Discard) // records the damage
	}
	c.checkIdentity()
	if !c.damaged.Swap(true) {
		h.Log.Error("a file was deleted or overwritten; replacing it from the memory", "dir", h.Dir)
	}
}

// probeDisk finds a hung or full disk while no client writes, so that the status does not count on it.
func (c *checker) probeDisk(ctx context.Context) error {
	for logged, idle := uint64(0), 0; sleep(ctx, c.unit); idle++ {
		size, free := stats.DiskSpace(c.host.Dir)
		c.full.Store(size > 0 && free < minFree)
		s := c.host.Replica.Status()
		if s.LastIndex != logged && !c.unwritable.Load() {
			logged, idle = s.LastIndex, 0
		}
		if idle%probeInterval != 1 || len(s.Voters)+len(s.Learners) < 2 || c.detached.Load() {
			continue
		}
		c.probeStart.Store(new(time.Now()))
		err := memberfile.ProbeDisk(c.host.Files, c.host.Dir)
		c.probeStart.Store(nil)
		if !c.unwritable.Swap(err != nil) && err != nil {
			c.host.Log.Error("cannot write to the data directory", "error", err)
		}
	}
	return nil
}

// pacer is a writer that discards its input at the rate readRate.
type pacer struct {
	ctx         context.Context
	bytes, paid int64
}

func (p *pacer) Write(b []byte) (int, error) {
	for p.bytes += int64(len(b)); p.bytes-p.paid >= readRate/4; p.paid += readRate / 4 {
		if !sleep(p.ctx, time.Second/4) {
			return 0, p.ctx.Err()
		}
	}
	return len(b), nil
}

func (c *checker) checkFiles(ctx context.Context) error {
	h := &c.host
	for pause := time.Duration(0); sleep(ctx, max(pause, minPause*h.ElectionTimeout)); {
		read := &pacer{ctx: ctx}
		if c.damaged.Load() || h.WAL.Detached(filepath.Join(h.Dir, "wal")) {
			continue
		}
		c.checkIdentity()
		if damage := c.findDamage(read); damage != nil {
			h.Log.Error("damaged data found on the disk; replacing it with a snapshot of the memory", "error", damage)
			c.damaged.Store(true)
		}
		pause = time.Duration(read.bytes/averageRate) * time.Second
	}
	return nil
}

func (c *checker) checkIdentity() {
	_, err := memberfile.Load(c.host.Files, c.host.Dir)
	if _, damaged := errors.AsType[*memberfile.CorruptError](err); damaged || errors.Is(err, os.ErrNotExist) {
		c.host.Log.Error("writing the damaged or missing file "+memberfile.Name+" again", "error", c.host.SaveIdentity())
	}
}

// findDamage ignores other errors, such as a lack of file descriptors.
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

// repair takes snapshots until no damaged file is needed. The first can be older than the end of a damaged segment.
func (c *checker) repair(ctx context.Context) error {
	h := &c.host
	for pause := 2 * poll; sleep(ctx, pause); pause = backoff.Next(pause, 0, time.Minute) {
		if c.damaged.Load() && !h.WAL.Damaged() && len(h.Snapshots.Damaged()) == 0 && !c.lacks("snap") {
			c.damaged.Store(false)
			h.Log.Warn("the damaged data was replaced; check the disk", "dir", h.Dir)
		}
		if !c.damaged.Load() || !c.trustsMemory() || c.detached.Load() || c.lacks("wal") {
			pause = poll
			continue
		}
		if err := c.replaceFiles(ctx); err != nil && ctx.Err() == nil {
			h.Log.Error("cannot replace the damaged data; retrying", "error", err)
		}
	}
	return nil
}

// trustsMemory is false on a quarantined member. A repair would delete files that may be right, and keep the wrong state.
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

// lastRepair runs before a clean stop, after which the memory is gone.
func (c *checker) lastRepair() {
	h := &c.host
	ctx, cancel := context.WithTimeout(context.Background(), minPause*c.unit)
	defer cancel()
	if !c.logDir.IsKnown() || !c.trustsMemory() || c.isDetached() {
		return
	}
	c.sampleFiles()
	for ; h.WAL.Damaged() || len(h.Snapshots.Damaged()) > 0; sleep(ctx, poll/5) { // the log removes its files in the background
		if err := cmp.Or(ctx.Err(), c.replaceFiles(ctx)); err != nil {
			h.Log.Error("cannot replace the damaged data before the stop", "error", err)
			return
		}
	}
}
