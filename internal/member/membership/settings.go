package membership

import (
	"cmp"
	"context"
	"time"

	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

func (ms *Membership) SetAutopilot(ctx context.Context, a kv.Autopilot) error {
	if ms.host.OperatorManaged {
		return kv.Errorf(kv.FailedPrecondition, "this cluster has no autopilot: its members are added and removed manually, as in etcd")
	}
	if err := ValidateAutopilot(a.Voters, &a.DeadAfter); err != nil {
		return err
	}
	change := machine.SettingsChange{Autopilot: &a.Enabled, DeadAfter: &a.DeadAfter}
	if a.Voters != ms.host.Machine.VoterTarget() { // an unchanged value is not saved, so that the default remains in effect
		change.Voters = &a.Voters
	}
	if err := AddPlacement(ms.host.Machine, &change, a.RemoveAfter, a.LeaderZone); err != nil {
		return err
	}
	return ms.host.ChangeSettings(ctx, change)
}

// AddPlacement checks the settings of the autopilot that need feature level 3, and adds them to c.
func AddPlacement(m *machine.Machine, c *machine.SettingsChange, removeAfter time.Duration, leaderZone string) error {
	if removeAfter != 0 && (removeAfter < time.Second || removeAfter > kv.MaxTTL) {
		return kv.Errorf(kv.InvalidArgument, "invalid setting RemoveAfter %v: must be 1s to %v", removeAfter, kv.MaxTTL)
	}
	switch err := kv.CheckZone(leaderZone); {
	case err != nil:
		return err
	case m.ClusterLevel() >= machine.Level3:
		c.RemoveAfter, c.LeaderZone = &removeAfter, &leaderZone
	case leaderZone != "":
		return m.RequireLevel(machine.Level3, "a leader zone")
	case removeAfter != 0:
		return m.RequireLevel(machine.Level3, "a separate time for the removal of members")
	}
	return nil
}

// ValidateAutopilot checks the autopilot settings and replaces a deadAfter of 0 by the default.
func ValidateAutopilot(voters int, deadAfter *time.Duration) error {
	if voters < 0 || voters > machine.MaxVoters || voters%2 == 0 && voters != 0 {
		return kv.Errorf(kv.InvalidArgument, "invalid number of voters %d: must be odd and at most %d, or 0 for the default; "+
			"3 or 5 are recommended, because 4 voters tolerate no more failures than 3", voters, machine.MaxVoters)
	}
	*deadAfter = cmp.Or(*deadAfter, machine.DefaultSettings().DeadAfter)
	if *deadAfter < time.Second || *deadAfter > kv.MaxTTL {
		return kv.Errorf(kv.InvalidArgument, "invalid setting DeadAfter %v: must be 1s to %v", *deadAfter, kv.MaxTTL)
	}
	return nil
}
