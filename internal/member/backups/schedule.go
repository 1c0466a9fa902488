package backups

import (
	"context"
	"slices"

	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

// Scheduler creates scheduled backups. It is not available if the member is embedded in another
// program. Its methods are safe for concurrent use.
type Scheduler interface {
	// Prepare applies the change c to the backup schedule old, tests the backup destination, and
	// returns the new schedule.
	Prepare(ctx context.Context, old kv.StoredBackupSchedule, c kv.BackupScheduleChange) (kv.StoredBackupSchedule, error)
	// Report returns the backup settings of this member, and the result of its last test of a
	// backup destination. That result can be nil.
	Report() (kv.BackupSchedule, *kv.BackupTest)
}

var _ kv.BackupScheduler = (*Host)(nil)

// SetScheduler sets the component that creates scheduled backups. The backup schedule can be
// changed only after this call.
func (h *Host) SetScheduler(s Scheduler) { h.scheduler.Store(&s) }

// AppliedSchedule returns the backup schedule in this member's state machine. The channel is closed
// when the schedule may have changed.
func (h *Host) AppliedSchedule() (kv.StoredBackupSchedule, <-chan struct{}) {
	changed := h.Machine.ConfigChanged()
	return h.schedule(), changed
}

func (h *Host) BackupSchedule(ctx context.Context) (kv.StoredBackupSchedule, error) {
	return h.readSchedule(ctx, kv.AnyUser)
}

func (h *Host) readSchedule(ctx context.Context, right kv.Right) (s kv.StoredBackupSchedule, err error) {
	if err = h.Authorize(ctx, right); err == nil {
		err = h.Path.Barrier(ctx, kv.Strong)
	}
	if err != nil {
		h.Events.Failed(ctx, 0, err)
		return s, err
	}
	return h.schedule(), nil
}

func (h *Host) ChangeBackupSchedule(ctx context.Context, c kv.BackupScheduleChange) error {
	old, err := h.readSchedule(ctx, kv.ScheduleBackups)
	if err != nil {
		return err
	}
	scheduler := h.scheduler.Load()
	if scheduler == nil {
		return kv.WithNextStep(kv.ErrUnsupported, "the program that runs this member creates no scheduled backups")
	}
	o, err := h.Overview(ctx)
	if err != nil {
		return err
	}
	mayUpload := func(m kv.MemberOverview) bool {
		mayHaveScheduler := m.Report == nil || m.Report.Backups.Own != nil
		return !m.Learner && mayHaveScheduler
	}
	if !slices.ContainsFunc(o.Members, mayUpload) {
		return kv.WithNextStep(kv.ErrUnsupported, "the leader creates scheduled backups, but the programs of all voters create none")
	}
	next, err := (*scheduler).Prepare(ctx, old, c)
	if err != nil {
		return err
	}
	_, err = h.Path.Write(ctx, func(dst []byte) []byte { return machine.EncodeBackupSchedule(dst, &next) })
	return err
}

func (h *Host) RemoveBackupSchedule(ctx context.Context) error {
	old, err := h.readSchedule(ctx, kv.ScheduleBackups)
	if err != nil || old.Destination == "" {
		return err
	}
	if err := h.checkRemoval(); err != nil {
		return err
	}
	none := &kv.StoredBackupSchedule{Version: old.Version}
	_, err = h.Path.Write(ctx, func(dst []byte) []byte { return machine.EncodeBackupSchedule(dst, none) })
	return err
}

// Report describes how scheduled backups are configured on this member. The result becomes
// [kv.MemberReport.Backups].
func (h *Host) Report() kv.BackupReport {
	r := kv.BackupReport{Stored: h.schedule()}
	if scheduler := h.scheduler.Load(); scheduler != nil {
		own, test := (*scheduler).Report()
		r.Own = &own
		if test != nil && test.Version == r.Stored.Version {
			r.Test = test
		}
	}
	return r
}

// Reports requests the reports of all members.
func (h *Host) Reports(ctx context.Context) (kv.Overview, error) { return h.Overview(ctx) }

// MemberID returns the ID of the member.
func (h *Host) MemberID() kv.MemberID { return h.ID }
