package cluster

import (
	"fmt"
	"io"
	"slices"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/cli/output"
)

// addPlacement adds notes and zones to a table with one row per member, and returns the new header.
// In the column ROLE, it marks the members that are demoted or never vote. If any member has a
// zone, it inserts the column ZONE after ROLE.
func addPlacement(header []string, rows [][]string, members []client.MemberInfo) []string {
	role := slices.Index(header, "ROLE")
	hasZones := slices.ContainsFunc(members, func(m client.MemberInfo) bool { return m.Zone != "" })
	for i, m := range members {
		if m.NeverVote && m.Learner {
			rows[i][role] += " (never votes)"
		} else if m.Demoted {
			rows[i][role] += " (demoted)"
		}
		if hasZones {
			rows[i] = slices.Insert(rows[i], role+1, output.OrDash(m.Zone))
		}
	}
	if hasZones {
		return slices.Insert(header, role+1, "ZONE")
	}
	return header
}

func printZones(out io.Writer, zones *client.ClusterZones) {
	if zones != nil && zones.Summary != "" {
		fmt.Fprintf(out, "  zones: %s\n", zones.Summary)
	}
}
