package member

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/concord-kv/concord/internal/member/stats"
	"github.com/concord-kv/concord/internal/storage/snapshot"
	"github.com/concord-kv/concord/internal/storage/wal"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/observe"
)

// BackupHost implements the interface schedule.Member, through which scheduled backups access a member.
// That interface documents the methods.
type BackupHost struct{ backupSource }

// NewBackupHost returns the host for the result of concord.Node.Admin.
func NewBackupHost(admin kv.Cluster) BackupHost { return BackupHost{backupSource{admin.(*Node)}} }

// Leads returns the cluster ID, and the term if the member is the leader.
func (h BackupHost) Leads() (cluster, term uint64) {
	return uint64(h.node.machine.Cluster()), h.node.replica.Leadership().Term
}

// KnowsLeader reports whether the member is the leader or has recently heard from it.
func (h BackupHost) KnowsLeader() bool { return h.node.replica.Status().Leader != 0 }

// Indexes returns the index of the last applied entry and of the newest snapshot.
func (h BackupHost) Indexes() (applied, newestSnapshot uint64) {
	applied, _ = h.node.machine.Hash()
	if list := h.node.snapshots.List(); len(list) > 0 {
		newestSnapshot = list[0].Index
	}
	return applied, newestSnapshot
}

// StateHash returns the index and the hash of a state that contains all acknowledged writes.
func (h BackupHost) StateHash(ctx context.Context) (index, hash uint64, err error) {
	if err := h.node.barrier(ctx, kv.Strong); err != nil {
		return 0, 0, err
	}
	index, hash = h.node.machine.Hash()
	return index, hash, nil
}

// Entries returns log entries; see [wal.Log.Entries].
func (h BackupHost) Entries(lo, hi uint64, maxBytes int64) ([]wal.Entry, error) {
	return h.node.wal.Entries(lo, hi, maxBytes)
}

// SendTo writes a snapshot file to w. An open file occupies the disk even after its removal, so SendTo
// stops if the disk is full and the member has removed the file.
func (h BackupHost) SendTo(index uint64, w io.Writer) error {
	return h.backupSource.SendTo(index, snapshotReleaser{h.node, index, w})
}

type snapshotReleaser struct {
	node  *Node
	index uint64
	w     io.Writer
}

func (r snapshotReleaser) Write(b []byte) (int, error) {
	if r.node.wal.DiskFull() && !slices.ContainsFunc(r.node.snapshots.List(), func(m snapshot.Meta) bool { return m.Index == r.index }) {
		return 0, errors.New("the disk of the data directory is full, and the member needs the space of the snapshot")
	}
	return r.w.Write(b)
}

// CheckSpace returns an error if further files in dir would use disk space that the member needs.
func (h BackupHost) CheckSpace(dir string) error {
	// Device numbers differ between subvolumes that share their space. The free space does not, except for
	// the writes between the two calls.
	const sameDisk, margin = 16 << 20, 64 << 20
	own, other := stats.DiskFree(h.node.cfg.Dir), stats.DiskFree(dir)
	needed := max(0, h.node.maxDiskUse()-h.node.diskUse()) + margin
	if own < 0 || own >= needed || max(own-other, other-own) > sameDisk {
		return nil
	}
	return fmt.Errorf("%s is on the disk of the data directory, and the member needs the remaining %d MiB; "+
		"use another disk for backups, or free disk space", dir, own>>20)
}

// BackupEnded reports a full backup to the observers of the member.
func (h BackupHost) BackupEnded(b observe.Backup) {
	if f := h.node.events.Hub.Load().Backup; f != nil {
		b.Revision = int64(h.node.machine.Status().Revision)
		f(b)
	}
}

// SetStats sets the value of [kv.Stats.Backups].
func (h BackupHost) SetStats(s kv.BackupStats) { h.node.backupStats.Store(&s) }
