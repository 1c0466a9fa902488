package replica

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/concord-kv/concord/internal/diagnosis/logged"
	"github.com/concord-kv/concord/internal/replica/core"
)

func restore(cfg Config, index uint64) error {
	rd, err := cfg.Snapshots.Open(index)
	if err != nil {
		return err
	}
	err = cfg.Machine.Restore(rd)
	if err != nil {
		// Restore may have failed because the snapshot file is damaged, but its error may not show
		// this. Read the rest of the file, so that the reader reports any damage directly.
		_, readErr := io.Copy(io.Discard, rd)
		err = cmp.Or(readErr, err)
	}
	return errors.Join(err, rd.Close())
}

func snapshotInfo(m SnapshotMeta) (SnapshotInfo, error) {
	conf := &raftpb.ConfState{}
	err := proto.Unmarshal(m.ConfState, conf)
	if err == nil {
		err = core.CheckConfState(conf)
	}
	if err != nil {
		return SnapshotInfo{}, fmt.Errorf("replica: invalid configuration in snapshot %d: %w", m.Index, err)
	}
	return SnapshotInfo{Index: m.Index, Term: m.Term, ConfState: conf, Time: m.Time, Size: m.Size}, nil
}

type snapshotRequests struct {
	installing atomic.Bool // see Core.IsInstalling

	mu      sync.Mutex
	waiters []*waiter // for the next snapshot
	err     error     // after close
}

func (s *snapshotRequests) take() []*waiter {
	s.mu.Lock()
	defer s.mu.Unlock()
	waiters := s.waiters
	s.waiters = nil
	return waiters
}

func (s *snapshotRequests) close(err error) {
	s.mu.Lock()
	s.err = err
	s.mu.Unlock()
	for _, w := range s.take() {
		w.respond(nil, err)
	}
}

// Snapshot takes a snapshot, or returns the newest one if it contains all applied
// entries. When it returns, the snapshot is durable and verified.
func (r *Replica) Snapshot(ctx context.Context) (SnapshotMeta, error) {
	if r.progress.applied.Load() == 0 { // the snapshot would have no voters, and no start could load it
		return SnapshotMeta{}, errors.New("replica: no snapshot is possible before the member has received the data of its cluster")
	}
	w := newWaiter(&r.proposals.waiters)
	r.snapshots.mu.Lock()
	err := r.snapshots.err
	if err == nil {
		r.snapshots.waiters = append(r.snapshots.waiters, w)
	}
	r.snapshots.mu.Unlock()
	if err != nil {
		w.free()
		return SnapshotMeta{}, err
	}
	r.inbox.put(core.Input{Kind: core.InputTakeSnapshot})
	v, err := w.wait(ctx)
	m, _ := v.(SnapshotMeta)
	return m, err
}

// takeSnapshot captures the state, and stores it in another goroutine. If the newest snapshot on
// disk already has the applied index, takeSnapshot uses that one instead.
func (r *Replica) takeSnapshot(conf *raftpb.ConfState) {
	info := r.applier.Snapshot()
	info.ConfState = conf
	info.Memory = r.cfg.StateBytes()
	waiters := r.snapshots.take()
	if list := r.cfg.Snapshots.List(); len(list) > 0 && list[0].Index == info.Index {
		r.inbox.put(core.Input{Kind: core.InputSnapshotCreated})
		r.inbox.put(core.Input{Kind: core.InputSnapshotMeasured, Snapshot: info})
		for _, w := range waiters {
			w.respond(list[0], nil)
		}
		return
	}
	_, hash := r.cfg.Machine.Hash()
	write, release := r.cfg.Machine.Snapshot()
	r.spawn("take snapshot", func() error {
		defer release()
		began := time.Now()
		m, oldest, err := r.createSnapshot(info, hash, write)
		r.logSnapshot(info.Index, err)
		if err == nil {
			info.Size = m.Size
		} else {
			info = SnapshotInfo{}
		}
		if f := r.cfg.Observer.SnapshotTaken; f != nil {
			f(m, time.Since(began), err)
		}
		r.inbox.put(core.Input{Kind: core.InputSnapshotCreated, Snapshot: info, Index: oldest})
		if err != nil {
			r.inbox.put(core.Input{Kind: core.InputSnapshotFailed})
		}
		for _, w := range waiters {
			w.respond(m, err)
		}
		return nil
	})
}

func (r *Replica) logSnapshot(index uint64, err error) {
	switch {
	case err != nil && r.failedSnapshots.IsDue():
		r.cfg.Logger.Error("cannot take snapshot", "index", index, "error", err)
	case err == nil && r.failedSnapshots.End():
		r.cfg.Logger.Info("taking a snapshot has succeeded again", "index", index)
	}
}

// createSnapshot stores a snapshot and removes old ones. It returns the index of the
// oldest remaining snapshot.
func (r *Replica) createSnapshot(info SnapshotInfo, hash uint64, write func(io.Writer) error) (m SnapshotMeta, oldest uint64, err error) {
	conf, err := proto.Marshal(info.ConfState)
	if err != nil {
		return m, 0, err
	}
	r.removeOldSnapshots(info.Index)
	m = SnapshotMeta{Index: info.Index, Term: info.Term, ConfState: conf, Cluster: r.cfg.Cluster, Time: info.Time, Hash: hash}
	m, err = r.cfg.Snapshots.Create(m, func(w io.Writer) error { return write(stoppableWriter{w: w, ctx: r.running.ctx}) })
	if err != nil {
		return m, 0, err
	}
	list := r.cfg.Snapshots.List()
	return m, list[len(list)-1].Index, nil
}

// removeOldSnapshots keeps the newest snapshot at or below index, and removes all older ones. It
// runs before a new snapshot is written, so that the disk never contains more than two snapshots.
func (r *Replica) removeOldSnapshots(index uint64) {
	if err := r.removeOldFiles(index); err != nil {
		r.cfg.Logger.Warn(logged.OldSnapshots, "error", err)
	}
}

// removeOldFiles frees disk space for the next snapshot. It finds the newest snapshot at or before
// index, and deletes all older ones. It then tells [core.Core] to remove the log entries that only
// the deleted snapshots needed.
func (r *Replica) removeOldFiles(index uint64) error {
	if err := RemoveOldSnapshots(r.cfg.Snapshots, index, 1); err != nil {
		return err
	}
	if left := r.snapshotsUpTo(index); len(left) > 0 {
		r.inbox.put(core.Input{Kind: core.InputSnapshotsRemoved, Index: left[len(left)-1].Index})
	}
	return nil
}

func (r *Replica) snapshotsUpTo(index uint64) []SnapshotMeta {
	return slices.DeleteFunc(r.cfg.Snapshots.List(), func(m SnapshotMeta) bool { return m.Index > index })
}

// RemoveOldSnapshots keeps the newest n snapshots at or before index, and deletes the older ones.
// Snapshots after index also remain: they were received from a leader and are not installed yet.
func RemoveOldSnapshots(s interface {
	List() []SnapshotMeta
	Retain(n int) error
}, index uint64, n int) error {
	newer := slices.IndexFunc(s.List(), func(o SnapshotMeta) bool { return o.Index <= index })
	if newer < 0 {
		return nil
	}
	return s.Retain(newer + n)
}

// FreeDiskSpace removes all snapshots except the newest one, and the log entries that only
// the older snapshots need. If there is only one snapshot, it first takes a new one.
func (r *Replica) FreeDiskSpace(ctx context.Context) error {
	index := r.progress.applied.Load()
	if index == 0 {
		return nil // the member has no data yet
	}
	if len(r.snapshotsUpTo(index)) < 2 {
		m, err := r.Snapshot(ctx)
		if err != nil {
			return err
		}
		index = m.Index
	}
	return r.removeOldFiles(index)
}

type stoppableWriter struct {
	w   io.Writer
	ctx context.Context
}

func (s stoppableWriter) Write(p []byte) (int, error) {
	if err := s.ctx.Err(); err != nil {
		return 0, err
	}
	return s.w.Write(p)
}
