package backups

import (
	"context"
	"strings"
	"time"

	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

// A copy of a cluster has the cluster ID and the backup settings of the original. It would add its own changes to the backups of the
// original, and delete those that have expired. Its schedule is therefore paused, as after a restore.

// copyMarker is put in front of a backup schedule's Marker field to pause the backups of a cloned cluster. The pause ends when an
// operator confirms the schedule, which overwrites Marker.
//
// The Paused field cannot be used for this, because no Raft command sets it.
const copyMarker = "copy."

// schedule returns the backup schedule from this member's state.
func (h *Host) schedule() kv.StoredBackupSchedule {
	// Call IsNewCopy before reading the schedule. It turns false as soon as the pause is stored. In the other order, a pause stored
	// between the two calls would be missed, and a cloned cluster would write backups.
	isNewCopy := h.IsNewCopy()
	s := h.Machine.BackupSchedule()
	marker, isMarked := strings.CutPrefix(s.Marker, copyMarker)
	s.Marker = marker
	// A cloned cluster counts as paused from the start, even before PauseCopy has stored the pause.
	s.Paused = s.Paused || isMarked || isNewCopy
	return s
}

// PauseCopy pauses scheduled backups if this cluster was just cloned from another one. The clone would otherwise modify the original's
// backups.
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
	// Catch up with the leader before reading the backup schedule. With outdated data, this member could pause a schedule that an
	// operator has already resumed.
	if err := h.Barrier(ctx, kv.Strong); err != nil {
		return err
	}
	s := h.Machine.BackupSchedule()
	if storesPause(s) || !h.IsNewCopy() {
		return nil
	}
	// If there is no stored schedule to pause, create one from this member's settings.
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
	if err := h.Machine.RequireLevel(machine.Level3, "the backup schedule of a copied cluster"); err != nil {
		return err
	}
	s.Marker = copyMarker + s.Marker
	err := h.Propose(ctx, func(dst []byte) []byte { return machine.EncodeBackupSchedule(dst, &s) })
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
	// Refuse to remove the schedule of a cloned cluster. The member would fall back to its local backup settings, which may point to
	// the original cluster's backups.
	return kv.WithNextStep(kv.Errorf(kv.FailedPrecondition,
		"this cluster is a copy, and would store backups in %s without its paused schedule; nothing was changed", own.Destination),
		"first remove the setting backup-to from all members, or confirm the schedule if no other cluster uses this destination")
}
