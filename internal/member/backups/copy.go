package backups

import (
	"context"
	"strings"
	"time"

	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

// A copy of a cluster has the cluster ID and the backup settings of the original. It would add its
// own changes to the backups of the original, and delete those that have expired. Its schedule is
// therefore paused, as after a restore.

// copyMarker marks the backup schedule of a cloned cluster as paused, until an operator confirms
// the schedule. It is stored as a prefix of the schedule's Marker field, because no Raft command
// can set the Paused field.
const copyMarker = "copy."

// schedule returns the backup schedule from this member's state.
func (h *Host) schedule() kv.StoredBackupSchedule {
	// Call IsNewCopy before reading the backup schedule. If PauseCopy ran between the calls in the
	// opposite order, the schedule would look unpaused and IsNewCopy would be false, so a cloned
	// cluster would write backups.
	isNewCopy := h.IsNewCopy()
	s := h.Machine.BackupSchedule()
	marker, isMarked := strings.CutPrefix(s.Marker, copyMarker)
	s.Marker = marker
	// Treat the backups of a newly cloned cluster as paused, even before PauseCopy has marked its
	// schedule.
	s.Paused = s.Paused || isMarked || isNewCopy
	return s
}

// PauseCopy pauses scheduled backups if this cluster was just cloned from another one. The clone
// would otherwise modify the original's backups.
//
// In a new clone, it blocks until [Host.SetScheduler] has been called.
func (h *Host) PauseCopy(ctx context.Context) error {
	if !h.IsNewCopy() {
		return nil
	}
	for h.scheduler.Load() == nil {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(10 * time.Millisecond):
		}
	}
	// Catch up with the leader before reading the backup schedule. With outdated data, this member
	// could pause a schedule that an operator has already resumed.
	if err := h.Path.Barrier(ctx, kv.Strong); err != nil {
		return err
	}
	s := h.Machine.BackupSchedule()
	if storesPause(s) || !h.IsNewCopy() {
		return nil
	}
	// An empty destination means that the cluster has no backup schedule. Create one from this
	// member's settings, so that it can be marked as paused.
	if s.Destination == "" {
		removed := s.BackupSchedule // the retention and the encryption of a removed schedule still apply
		s.BackupSchedule = *h.Report().Own
		s.KeepAtLeast(&removed)
		if len(s.Recipients) == 0 {
			s.Recipients = removed.Recipients
		}
	}
	if s.Destination == "" {
		return nil
	}
	s.Marker = copyMarker + s.Marker
	_, err := h.Path.Write(ctx, func(dst []byte) []byte { return machine.EncodeBackupSchedule(dst, &s) })
	if storesPause(h.Machine.BackupSchedule()) { // another member may have been faster
		return nil
	}
	return err
}

func storesPause(s kv.StoredBackupSchedule) bool {
	return s.Paused || strings.HasPrefix(s.Marker, copyMarker)
}

// checkRemoval returns an error if it is unsafe to remove the stored backup schedule.
func (h *Host) checkRemoval() error {
	isPausedCopy := strings.HasPrefix(h.Machine.BackupSchedule().Marker, copyMarker)
	own := h.Report().Own
	if !isPausedCopy || own == nil || own.Destination == "" {
		return nil
	}
	// A cloned cluster must keep its paused backup schedule. Without it, this member would use its
	// local backup settings, and might write to the original cluster's backup destination.
	return kv.WithNextStep(kv.Errorf(kv.FailedPrecondition,
		"this cluster is a copy, and would store backups in %s without its paused schedule; nothing was changed", own.Destination),
		"first remove the setting backup-to from all members, or confirm the schedule if no other cluster uses this destination")
}
