package main

import (
	"context"
	"fmt"
	"net/http"
	"strings"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/internal/api/httpapi/adminapi"
)

func newClusterCommand(g *globals) *cobra.Command {
	return newCommandGroup("cluster", "Show the state of a cluster and change its members", "",
		newClusterStatusCommand(g), newClusterMembersCommand(g), newClusterDiscoverCommand(g), newClusterAddCommand(g),
		newClusterPromoteCommand(g), newClusterRemoveCommand(g), newClusterMoveLeaderCommand(g), newClusterLeaveCommand(g),
		newClusterAutopilotCommand(g), newClusterReadsCommand(g), newClusterRecoverCommand(g))
}

func newClusterMembersCommand(g *globals) *cobra.Command {
	return g.clientCommand(&cobra.Command{
		Use: "members", Short: "List the members and their addresses", Args: cobra.NoArgs,
		Long: "List the members and their addresses, as a linearizable read. The format value prints\nonly the member IDs.",
	}, tableFormats, func(ctx context.Context, _ []string) error {
		all, err := callAPI[adminapi.Members](ctx, g, http.MethodGet, "/v1/cluster/members", nil)
		if err != nil {
			return err
		}
		switch g.output {
		case "json":
			return printJSON(g.std.out, all)
		case "jsonl":
			return printLines(g.std.out, all.Members)
		case "value":
			for i := range all.Members {
				fmt.Fprintln(g.std.out, all.Members[i].ID)
			}
			return nil
		}
		rows := make([][]string, len(all.Members))
		for i, m := range all.Members {
			role := "voter"
			if m.Learner {
				role = "learner"
			}
			rows[i] = []string{m.ID, orDash(m.Name), role, orDash(strings.Join(m.PeerAddrs, ",")), orDash(strings.Join(m.ClientAddrs, ","))}
		}
		return printTable(g.std.out, []string{"ID", "NAME", "ROLE", "PEER ADDRESSES", "CLIENT ADDRESSES"}, rows)
	})
}
