package reports

import (
	"fmt"
	"slices"
	"strings"

	"github.com/concord-kv/concord/internal/diagnosis/kinds"
	"github.com/concord-kv/concord/kv"
)

// addNodeFindings adds a finding for each Kubernetes node without which the voters are no majority.
// The scheduler checks its rules only while it places a pod, so a drain can leave two pods on one
// node for good. The finding goes into the report of one voter on that node.
func addNodeFindings(members []kv.MemberOverview, byID map[kv.MemberID]*memberStatus) {
	voters := 0
	namesOn := map[string][]string{}
	for _, m := range members {
		if m.Learner {
			continue
		}
		voters++
		if s := byID[m.ID]; s != nil && s.Node != "" {
			namesOn[s.Node] = append(namesOn[s.Node], m.Label())
		}
	}
	if voters < 3 { // no placement lets such a cluster survive a failure
		return
	}
	for _, m := range members {
		s := byID[m.ID]
		if s == nil {
			continue
		}
		names := namesOn[s.Node]
		if majorityRemains := voters-len(names) > voters/2; majorityRemains {
			continue
		}
		delete(namesOn, s.Node)
		problem := fmt.Sprintf("node %s runs %d of %d voters (%s), so the cluster has no majority without this node",
			s.Node, len(names), voters, strings.Join(names, ", "))
		finding := kv.NewFinding(kinds.NodeMajority, s.Node, problem, kinds.Of(kinds.NodeMajority).Action)
		m.Report.Findings = append(slices.Clip(m.Report.Findings), finding)
	}
}
