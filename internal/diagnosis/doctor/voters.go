package doctor

import (
	"fmt"
	"slices"
	"strings"

	"github.com/concord-kv/concord/internal/diagnosis"
	"github.com/concord-kv/concord/internal/diagnosis/cause"
	"github.com/concord-kv/concord/internal/diagnosis/kinds"
	"github.com/concord-kv/concord/internal/diagnosis/sentence"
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
	f := kv.NewFinding(kinds.Voters, "", fmt.Sprintf("the cluster has only %d of %d planned voters", voters, target), "")
	explanation := strings.Join(d.host.Autopilot(), "; ")
	adviseOnVoters(&f, len(members) >= target, explanation != "", leader.KeyIDs)
	if r := d.removals.latest.Load(); r != nil {
		diagnosis.AddEvidence(&f, "%v, and can return only as a new one", r)
	}
	if reason, remedy := promotionObstacle(members, state.Settings().Autopilot); reason != "" {
		diagnosis.AddEvidence(&f, "%s", reason)
		diagnosis.Advise(&f, remedy)
	} else if explanation != "" && len(members) > voters {
		diagnosis.AddEvidence(&f, "the autopilot says: %s", explanation)
	} else {
		addRejectedProcess(&f, d.found("own"))
	}
	return []kv.Finding{f}
}

// addRejectedProcess adds a process that may be the missing voter. Its own finding is an info.
func addRejectedProcess(f *kv.Finding, others []kv.Finding) {
	i := slices.IndexFunc(others, func(other kv.Finding) bool { return other.Cause == cause.NoMember || other.Kind == kinds.Stranger })
	if i >= 0 {
		diagnosis.AddEvidence(f, "%s", sentence.Problem(others[i].Problem, others[i].Evidence))
		diagnosis.Advise(f, "if that process should be a member, correct its cluster name, secret or certificates; otherwise add a member")
	}
}

// explainMissingSpare adds to the finding about a lost voter why no learner replaces it.
func (d *Doctor) explainMissingSpare(f *kv.Finding) {
	if f.Kind != kinds.MemberDown || f.Ended != 0 || d.host.OperatorManaged {
		return
	}
	if reason, _ := promotionObstacle(d.host.Machine.Members(), d.host.Machine.Settings().Autopilot); reason != "" {
		diagnosis.AddEvidence(f, "%s", reason)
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

func adviseOnVoters(f *kv.Finding, hasEnoughMembers, isExplained bool, keys *kv.KeyReport) {
	const orLower = "plan fewer voters (cluster autopilot --voters), or "
	switch {
	case hasEnoughMembers && isExplained:
		diagnosis.Advise(f, "make sure that the learners run, and wait until they have caught up")
	case hasEnoughMembers:
		diagnosis.Advise(f, "see why a learner has no vote", "concord cluster autopilot")
	case keys != nil && len(keys.Authorities) > 0:
		diagnosis.Advise(f, orLower+"on Kubernetes add replicas, or else invite machines to join", "concord cluster invite")
	default:
		diagnosis.Advise(f, orLower+"start further members with empty data directories, or on Kubernetes add replicas")
	}
}
