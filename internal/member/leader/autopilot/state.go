package autopilot

import (
	"cmp"

	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

// ReadSettings sets the fields of v that the replicated state determines, except the members.
func (v *View) ReadSettings(m *machine.Machine) {
	s := m.Settings()
	v.Enabled, v.TargetVoters, v.DeadAfter, v.LeaderZone = s.Autopilot, m.VoterTarget(), s.DeadAfter, s.LeaderZone
	if v.CanDemote = s.Level >= machine.Level3; v.CanDemote {
		v.RemoveAfter, v.LastPromoted = cmp.Or(s.RemoveAfter, machine.DefaultRemoveAfter), m.LastPromoted()
	}
}

// Changes returns the changes of the member table in m.
func (a *Action) Changes(m *machine.Machine) (changes []machine.MemberChange) {
	for _, id := range a.Promote {
		changes = append(changes, machine.MemberChange{Op: machine.PromoteMember, Member: kv.Member{ID: id}})
	}
	for _, id := range a.Demote {
		changes = append(changes, machine.MemberChange{Op: machine.DemoteMember, Member: kv.Member{ID: id}})
	}
	for _, id := range a.Remove {
		change := m.AbsentRemoval(id)
		if a.Superseded {
			change.Op = machine.RemoveMember
		}
		changes = append(changes, change)
	}
	return changes
}
