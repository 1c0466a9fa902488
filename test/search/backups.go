package search

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord/internal/backup/destination"
	"github.com/concord-kv/concord/internal/backup/schedule"
	"github.com/concord-kv/concord/internal/backup/series"
	"github.com/concord-kv/concord/internal/member"
	"github.com/concord-kv/concord/kv"
)

// backupDisk is the simulated storage to which the members upload their scheduled backups. All
// machines share it.
type backupDisk struct {
	objects sync.Map // []byte by name
	hangs   atomic.Int64
	// hasWrongData is true if a stored backup may be wrong: it comes from a member that had ignored
	// a write (the fault skipCommand).
	hasWrongData atomic.Bool
}

// backupAccess gives one member process access to the shared backup storage. It implements
// [destination.Store].
type backupAccess struct {
	disk    *backupDisk
	process *process // nil for the operator
}

// reach simulates a member's attempt to contact the backup storage. It blocks while an injected
// fault makes the storage hang. It returns an error if ctx ends meanwhile, or if the member's
// process has crashed.
func (b backupAccess) reach(ctx context.Context) error {
	for b.process != nil && b.disk.hangs.Load() > 0 {
		if !sleep(ctx, 100*time.Millisecond) {
			return ctx.Err()
		}
	}
	if b.process != nil && b.process.crashed.Load() {
		return errors.New("the process has crashed")
	}
	return nil
}

func (b backupAccess) Put(ctx context.Context, name string, write func(io.Writer) error) error {
	var content bytes.Buffer
	if err := errors.Join(write(&content), b.reach(ctx)); err != nil {
		return err
	}
	if b.process.differs.Load() {
		b.disk.hasWrongData.Store(true)
	}
	b.disk.objects.Store(name, content.Bytes())
	return nil
}

func (b backupAccess) Get(ctx context.Context, name string) (io.ReadCloser, error) {
	if err := b.reach(ctx); err != nil {
		return nil, err
	}
	content, ok := b.disk.objects.Load(name)
	if !ok {
		return nil, fs.ErrNotExist
	}
	return io.NopCloser(bytes.NewReader(content.([]byte))), nil
}

func (b backupAccess) List(ctx context.Context, dir, after string) (objects []destination.Object, err error) {
	if err := b.reach(ctx); err != nil {
		return nil, err
	}
	for key, content := range b.disk.objects.Range {
		if name := key.(string); strings.HasPrefix(name, dir) && name > after {
			objects = append(objects, destination.Object{Name: name, Size: int64(len(content.([]byte)))})
		}
	}
	return objects, nil
}

func (b backupAccess) Delete(ctx context.Context, name string) error {
	if err := b.reach(ctx); err != nil {
		return err
	}
	b.disk.objects.Delete(name)
	return nil
}

func (b backupAccess) String() string { return "/simulated-backups" }

// scheduleBackups creates backups as 'concord serve' does, until the process is told to stop.
func (c *cluster) scheduleBackups(p *process, node *member.Node) (wait func()) {
	if !c.backups {
		return func() {}
	}
	store := backupAccess{disk: &c.backupDisk, process: p}
	runner := &schedule.Runner{
		Host:           node.Backups,
		Own:            kv.BackupSchedule{Destination: store.String(), Interval: 20 * time.Second, KeepAll: 40 * time.Second},
		Open:           func(string) (destination.Store, error) { return store, nil },
		Logger:         c.log.With("member", p.machine.name),
		UploadInterval: 2 * time.Second,
	}
	node.Backups.SetScheduler(runner)
	var running sync.WaitGroup
	running.Go(func() { runner.Run(p.ctx) })
	return running.Wait
}

func hangBackups(a *action) {
	a.backupDisk.hangs.Add(1)
	a.undo(func() { a.backupDisk.hangs.Add(-1) })
}

// checkBackups waits until the scheduled backups contain the current state. It then restores that
// state, and an earlier one.
func (c *cluster) checkBackups() error {
	running := c.running()
	if !c.backups || len(running) == 0 {
		return nil
	}
	ctx, status := context.Background(), running[0].node.Load().Status()
	reader := series.Reader{Store: backupAccess{disk: &c.backupDisk}}
	err := await(recoveryLimit, func() error {
		branches, err := series.List(ctx, reader.Store, status.Cluster)
		if err != nil {
			return err
		}
		reader.Series = branches.Latest()
		if reader.Series == nil || reader.Series.Empty() {
			return errors.New("there is no backup")
		}
		restored, err := c.rebuildFrom(&reader, time.Time{})
		if err != nil {
			return err
		}
		return checkBackup(restored, status.Revision)
	})
	if err != nil {
		return fmt.Errorf("scheduled backups, %v after the recovery: %w", recoveryLimit, err)
	}
	if c.backupDisk.hasWrongData.Load() {
		return nil
	}
	periods, _ := reader.Series.Periods()
	rng := newRand(c.seed)
	period := pick(rng, periods...)
	at := period.From.Add(time.Duration(rng.Int64N(1 + int64(period.To.Sub(period.From)))))
	if _, err := c.rebuildFrom(&reader, at); err != nil {
		return fmt.Errorf("restore a time in the period from %v to %v: %w", period.From, period.To, err)
	}
	return nil
}

// rebuildFrom uses the scheduled backups to restore the state at the given time, or the newest
// state if the time is zero. It compares the hash of the restored state with the hash that the
// members had at the same log index.
func (c *cluster) rebuildFrom(reader *series.Reader, at time.Time) (kv.Status, error) {
	rebuilt, err := reader.Rebuild(context.Background(), at)
	if err != nil {
		return kv.Status{}, err
	}
	defer rebuilt.Close()
	index, hash := rebuilt.Hash()
	if !c.backupDisk.hasWrongData.Load() {
		c.raft.hashed("a scheduled backup", index, hash)
	}
	c.report.count(backupRebuilt)
	// A member dates entries with two monotonic clocks, of which the search can slow only one.
	if at.IsZero() || c.clocksDiffer {
		return rebuilt.Status(), nil
	}
	return rebuilt.Status(), checkRestoredTime(at, rebuilt, c.raft.appliedAt(index), c.raft.appliedAt(index+1))
}

// checkRestoredTime checks that a point-in-time restore has stopped at the requested time.
// lastChange is when the cluster applied the last restored entry, and nextChange is when it applied
// the following entry.
func checkRestoredTime(at time.Time, rebuilt *series.Rebuilt, lastChange, nextChange time.Time) error {
	const precision = 5 * time.Second               // during a failure
	if lastChange.After(at.Add(time.Millisecond)) { // backups store milliseconds
		return fmt.Errorf("the state of %v contains a change of %v", at, lastChange)
	}
	// A restore may silently miss the last few seconds of changes. It must warn if it misses more.
	lacksChange := !nextChange.IsZero() && nextChange.Before(at.Add(-precision))
	if lacksChange && rebuilt.UnknownUntil.IsZero() {
		return fmt.Errorf("the state of %v lacks a change of %v, without a warning", at, nextChange)
	}
	return nil
}
