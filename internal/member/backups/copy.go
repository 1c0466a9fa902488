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

// copyMarker is a prefix for the field Marker of a stored schedule, and means that the schedule is paused. The prefix is necessary
// because no command of the Raft log can set the field Paused. A confirmation replaces the whole Marker, and so ends the pause.
const copyMarker = "copy."

// schedule returns the backup schedule in the local state. It is paused in a copy of a cluster, even before PauseCopy has stored this.
func (h *Host) schedule() kv.StoredBackupSchedule {
	// Call IsNewCopy first. It becomes false after the pause is stored, so the opposite order could miss both.
	isNewCopy := h.IsNewCopy()
	s := h.Machine.BackupSchedule()
	marker, isMarked := strings.CutPrefix(s.Marker, copyMarker)
	s.Marker = marker
	s.Paused = s.Paused || isMarked || isNewCopy
	return s
}

// PauseCopy stores a paused backup schedule if this cluster is a new copy. If the cluster has no stored schedule, the paused one has
// the backup settings of this member. In a new copy, PauseCopy waits for the call of [Host.SetScheduler].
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
	// Without the barrier, a member with an old state could pause a schedule that an operator has already confirmed.
	if err := h.Barrier(ctx, kv.Strong); err != nil {
		return err
	}
	s := h.Machine.BackupSchedule()
	if storesPause(s) || !h.IsNewCopy() {
		return nil
	}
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

// checkRemoval returns an error if the removal of the stored schedule would make a copy of a cluster resume its backups. Without a
// stored schedule, the member would use its own backup settings, which can name the destination of the original cluster.
func (h *Host) checkRemoval() error {
	isPausedCopy := strings.HasPrefix(h.Machine.BackupSchedule().Marker, copyMarker)
	own := h.Report().Own
	if !isPausedCopy || own == nil || own.Destination == "" {
		return nil
	}
	return kv.WithNextStep(kv.Errorf(kv.FailedPrecondition,
		"this cluster is a copy, and would store backups in %s without its paused schedule; nothing was changed", own.Destination),
		"first remove the setting backup-to from all members, or confirm the schedule if no other cluster uses this destination")
}
