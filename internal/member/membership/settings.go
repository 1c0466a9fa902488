package membership

import (
	"cmp"
	"context"
	"time"

	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

func (ms *Membership) settings() kv.Autopilot {
	s := ms.host.Machine.Settings()
	return kv.Autopilot{
		Enabled: s.Autopilot && !ms.host.OperatorManaged, Voters: ms.host.Machine.VoterTarget(), DeadAfter: s.DeadAfter,
		RemoveAfter: cmp.Or(s.RemoveAfter, machine.DefaultRemoveAfter), LeaderZone: s.LeaderZone,
	}
}

func (ms *Membership) SetAutopilot(ctx context.Context, a kv.Autopilot) error {
	return ms.ChangeAutopilot(ctx, func(old *kv.Autopilot) { *old = a })
}

// ChangeAutopilot lets the callback edit the autopilot settings. It stores only the changed fields,
// so that concurrent changes of other fields are not lost.
func (ms *Membership) ChangeAutopilot(ctx context.Context, edit func(*kv.Autopilot)) error {
	if ms.host.OperatorManaged {
		return kv.Errorf(kv.FailedPrecondition, "this cluster has no autopilot: its members are added and removed manually, as in etcd")
	}
	if err := ms.host.Path.Barrier(ctx, kv.Strong); err != nil {
		return err
	}
	old := ms.settings()
	a := old
	edit(&a)
	var c machine.SettingsChange
	if err := cmp.Or(ValidateAutopilot(a.Voters, &a.DeadAfter), AddPlacement(&c, a.RemoveAfter, a.LeaderZone)); err != nil {
		return err
	}
	return ms.host.ChangeSettings(ctx, machine.SettingsChange{
		Autopilot: Unless(&a.Enabled, old.Enabled), Voters: Unless(&a.Voters, old.Voters), DeadAfter: Unless(&a.DeadAfter, old.DeadAfter),
		RemoveAfter: Unless(c.RemoveAfter, old.RemoveAfter), LeaderZone: Unless(c.LeaderZone, old.LeaderZone),
	})
}

// Unless returns nil if *p == old, and otherwise p. It is used to omit unchanged settings from an
// update.
func Unless[T comparable](p *T, old T) *T {
	if p != nil && *p == old {
		return nil
	}
	return p
}

// AddPlacement validates the autopilot settings removeAfter and leaderZone, and adds them to c.
func AddPlacement(c *machine.SettingsChange, removeAfter time.Duration, leaderZone string) error {
	outOfRange := removeAfter < time.Second || removeAfter > kv.MaxTTL
	if removeAfter != 0 && outOfRange {
		return kv.Errorf(kv.InvalidArgument, "invalid setting RemoveAfter %v: must be 1s to %v", removeAfter, kv.MaxTTL)
	}
	if err := kv.CheckZone(leaderZone); err != nil {
		return err
	}
	c.RemoveAfter = &removeAfter
	c.LeaderZone = &leaderZone
	return nil
}

// ValidateAutopilot checks the autopilot settings and replaces a deadAfter of 0 by the default.
func ValidateAutopilot(voters int, deadAfter *time.Duration) error {
	isOddOrDefault := voters%2 != 0 || voters == 0
	if voters < 0 || voters > machine.MaxVoters || !isOddOrDefault {
		return kv.Errorf(kv.InvalidArgument, "invalid number of voters %d: must be odd and at most %d, or 0 for the default; "+
			"3 or 5 are recommended, because 4 voters tolerate no more failures than 3", voters, machine.MaxVoters)
	}
	*deadAfter = cmp.Or(*deadAfter, machine.DefaultSettings().DeadAfter)
	if *deadAfter < time.Second || *deadAfter > kv.MaxTTL {
		return kv.Errorf(kv.InvalidArgument, "invalid setting DeadAfter %v: must be 1s to %v", *deadAfter, kv.MaxTTL)
	}
	return nil
}
