package doctor

import (
	"fmt"
	"strings"

	"github.com/concord-kv/concord/kv"
)

// missingVoters reports that the cluster has fewer voters than planned. leader is the report of
// the leader.
func (d *Doctor) missingVoters(leader *kv.MemberReport) []kv.Finding {
	state := d.host.Machine
	members, target := state.Members(), state.VoterTarget()
	voters := 0
	for _, m := range members {
		if !m.Learner {
			voters++
		}
	}
	if voters >= target || d.host.OperatorManaged {
		return nil
	}
	// The default target is no plan for a member that has always been alone.
	isPlanned := state.Settings().Voters != 0 || len(members) > 1 || len(state.RemovedIDs()) > 0
	if !isPlanned {
		return nil
	}
	problem := fmt.Sprintf("the cluster has only %d of %d planned voters", voters, target)
	explanation := strings.Join(d.host.Autopilot(), "; ")
	next := voterAdvice(len(members) >= target, explanation != "", leader.KeyIDs)
	if r := d.removals.latest.Load(); r != nil {
		problem += ": " + r.String()
		next = "a removed member can return only as a new one: " + next
	}
	if reason, remedy := promotionObstacle(members, state.Settings().Autopilot); reason != "" {
		problem += "; " + reason
		next = remedy + "; otherwise " + next
	} else if explanation != "" && len(members) > voters {
		problem += "; the autopilot says: " + explanation
	}
	return []kv.Finding{withRejectedProcess(kv.NewFinding("voters", "", problem, next), d.found("own"))}
}

// withRejectedProcess adds a process that may be the missing voter. Its own finding is an info.
func withRejectedProcess(f kv.Finding, others []kv.Finding) kv.Finding {
	for _, other := range others {
		isRejected := other.Kind == "stray_requests" && strings.Contains(other.Problem, "is not accepted as a member")
		if isRejected || other.Kind == "stranger" {
			f.Problem += "; " + other.Problem
			f.Next = "if that process should be a member, correct its cluster name, secret or certificates; otherwise " + f.Next
			break
		}
	}
	return f
}

// explainMissingSpare adds to the finding about a lost voter why no learner replaces it.
func (d *Doctor) explainMissingSpare(f *kv.Finding) {
	if f.Kind != "member_down" || f.Ended != 0 || d.host.OperatorManaged {
		return
	}
	if reason, _ := promotionObstacle(d.host.Machine.Members(), d.host.Machine.Settings().Autopilot); reason != "" {
		f.Problem += "; " + reason
	}
}

// promotionObstacle returns a choice of the operator that keeps a learner from voting, or "".
func promotionObstacle(members []kv.Member, hasAutopilot bool) (reason, remedy string) {
	for _, m := range members {
		switch {
		case !m.Learner || m.Name == "":
		case m.NeverVote:
			reason = m.Name + " has the setting never-vote"
			remedy = "if " + m.Name + " should vote, restart it without this setting"
		case m.Demoted:
			return "an operator has demoted " + m.Name, "promote " + m.Name
		case !hasAutopilot:
			return "the autopilot is off, so it does not promote " + m.Name, "turn the autopilot on"
		}
	}
	return reason, remedy
}

func voterAdvice(hasEnoughMembers, isExplained bool, keys *kv.KeyReport) string {
	const orLower = "; to plan fewer voters, use 'concord cluster autopilot --voters'"
	switch {
	case hasEnoughMembers && isExplained:
		return "make sure that the learners run, and wait until they have caught up" + orLower
	case hasEnoughMembers:
		return "'concord cluster autopilot' shows why a learner has no vote" + orLower
	case keys != nil && len(keys.Authorities) > 0:
		return "add machines with 'concord cluster invite' and 'concord join', or on Kubernetes add replicas" + orLower
	}
	return "start further members with empty data directories, or on Kubernetes add replicas" + orLower
}
