package simulator

import (
	"time"

	"github.com/concord-kv/concord/internal/member/leader/autopilot"
	"github.com/concord-kv/concord/kv"
)

// withAutopilot enables the autopilot, which considers members dead after a short time.
func withAutopilot(set *runSettings) {
	set.autopilot = autopilotSettings{enabled: true, deadAfter: 3 * set.election}
}

// singleMember starts with one member and the autopilot.
func singleMember(set *runSettings) {
	withAutopilot(set)
	set.members = 1
}

// removeBeforePromote divides the replacement of a voter into two changes.
func removeBeforePromote(a *autopilot.Action) []*autopilot.Action {
	if len(a.Promote) == 0 || len(a.Remove) == 0 {
		return []*autopilot.Action{a}
	}
	return []*autopilot.Action{{Remove: a.Remove, Reason: a.Reason}, {Promote: a.Promote, Reason: a.Reason}}
}

// promoteSeparately divides a promotion of several learners into one change per learner.
func promoteSeparately(a *autopilot.Action) (parts []*autopilot.Action) {
	if len(a.Remove) > 0 {
		return []*autopilot.Action{a}
	}
	for _, id := range a.Promote {
		parts = append(parts, &autopilot.Action{Promote: []kv.MemberID{id}, Reason: a.Reason})
	}
	return parts
}

// ignoreLeaderStart considers members dead that have sent no message since the leader's election.
func ignoreLeaderStart(p *process, v *autopilot.View) {
	for i := range v.Members {
		m := &v.Members[i]
		if p.member.contacts.received[uint64(m.ID)] <= p.member.contacts.leaderSince && m.ID != v.Self {
			m.SilentFor = time.Hour
		}
	}
}

// ignoreOldMember considers a voter dead if a learner has its name.
func ignoreOldMember(_ *process, v *autopilot.View) {
	for i := range v.Members {
		old := &v.Members[i]
		for _, m := range v.Members {
			if !old.Learner && m.Learner && m.Name == old.Name {
				old.SilentFor = max(old.SilentFor, 2*v.ContactTimeout)
			}
		}
	}
}
