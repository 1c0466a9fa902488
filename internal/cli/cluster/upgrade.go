package cluster

import (
	"cmp"
	"fmt"
	"io"
	"slices"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/member"
	"github.com/concord-kv/concord/kv"
)

// upgradeAdvice describes the next step of a rolling upgrade. The client computes the advice, so
// that a new concord binary can check a cluster that still runs an older version.
type upgradeAdvice struct {
	// CanReplace is true if any one member can be stopped now without an interruption of the
	// service. Otherwise, Reason contains the cause.
	CanReplace bool   `json:"can_replace"`
	Reason     string `json:"reason"`
	// ClusterLevel is the feature level that the cluster uses. ProgramLevel is the feature level of
	// this concord binary.
	ClusterLevel uint32 `json:"cluster_level"`
	ProgramLevel uint32 `json:"program_level"`
	// Reversible is true if the members can return to their version after the upgrade.
	Reversible bool `json:"reversible"`

	canRaise bool // all members support ProgramLevel
}

func adviseUpgrade(s *client.ClusterStatus, programLevel uint32) upgradeAdvice {
	a := upgradeAdvice{Reason: reasonNotToReplace(s), ProgramLevel: programLevel, Reversible: true}
	for _, m := range s.Members {
		if m.Report == nil {
			continue
		}
		a.ClusterLevel = max(a.ClusterLevel, m.Report.ClusterLevel)
		if err := member.CheckRelease(m.Name, m.Version); err != nil {
			a.Reason = err.Error()
			a.Reversible = false
		}
	}
	a.CanReplace = a.Reason == ""
	a.canRaise = !slices.ContainsFunc(s.Members, func(m client.MemberStatus) bool { return m.FeatureLevel < programLevel })
	return a
}

// hasOtherVersion reports whether any responding member runs a Concord version other than the given
// one. Feature levels are ignored, because an upgraded cluster can keep its old level until it
// needs a newer feature.
func hasOtherVersion(s *client.ClusterStatus, version string) bool {
	return slices.ContainsFunc(s.Members, func(m client.MemberStatus) bool { return m.Report != nil && m.Version != version })
}

// reasonNotToReplace returns the reason why stopping a member is unsafe now, or "". All voters and
// running learners must be healthy, even if the cluster tolerates two failures: an unhealthy member
// may be the first sign of a fault in the new version.
func reasonNotToReplace(s *client.ClusterStatus) string {
	if !s.Health.Serving {
		return "the cluster has no leader"
	}
	ofLearner := ""
	for i := range s.Members {
		m := &s.Members[i]
		if m.Learner && (m.Name == "" || m.Report == nil && !m.Connected) {
			continue // this learner has never started or is absent, which can last for days
		}
		if problem := memberProblem(s, m); problem != "" && !m.Learner {
			return cmp.Or(m.Name, m.ID) + " " + problem
		} else if problem != "" {
			ofLearner = cmp.Or(ofLearner, m.Name+" "+problem)
		}
	}
	if s.Health.Survives < (s.Health.Voters-1)/2 {
		return s.Health.Summary
	}
	if s.Health.Survives < 1 {
		return "a cluster with fewer than three voters rejects requests while a voter restarts"
	}
	return ofLearner
}

// memberProblem returns the reason why the cluster cannot rely on m while another member is
// stopped, or "".
func memberProblem(s *client.ClusterStatus, m *client.MemberStatus) string {
	switch {
	case m.Report == nil:
		return "does not respond"
	case m.Fault != "": // includes a member that does not keep up
		return m.Fault
	case !m.Connected || m.Unacknowledged || m.Term != s.Term:
		return "is not connected to the leader"
	case m.Disk.Full:
		return "has a full disk"
	}
	for _, a := range s.Alarms {
		if a.Member == m.ID && a.Type != kv.AlarmNoSpace.String() {
			return "has the alarm " + a.Type
		}
	}
	for _, c := range m.Wrong {
		if !c.Minor {
			return "is not ready: " + c.Reason
		}
	}
	return ""
}

func (a *upgradeAdvice) print(out io.Writer) error {
	replace := "the next member can be replaced now"
	if !a.CanReplace {
		replace = "do not replace a member now: " + a.Reason
	}
	undo := fmt.Sprintf("an upgrade to this program can be undone: the feature level remains %d", a.ClusterLevel)
	switch {
	case !a.Reversible:
		undo = "an upgrade to this program can be undone only by a restore"
	case a.ProgramLevel < a.ClusterLevel:
		undo = fmt.Sprintf("this program cannot run a member: it supports feature level %d, but the members have level %d",
			a.ProgramLevel, a.ClusterLevel)
	case a.ClusterLevel < member.ServingLevel:
		undo = fmt.Sprintf("an upgrade to this program can be undone: the feature level becomes %d, which the members support",
			member.ServingLevel)
	case a.canRaise && a.ProgramLevel > a.ClusterLevel:
		undo += "; all members support a higher one, so 'concord cluster level --raise' can complete the upgrade"
	}
	_, err := fmt.Fprintf(out, "\nupgrade: %s\nupgrade: %s\n", replace, undo)
	return err
}
