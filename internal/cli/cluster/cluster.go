// Package cluster contains the commands that inspect and administer a running cluster.
package cluster

import (
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cli/output"
)

// NewClusterCommand returns the command 'concord cluster'.
func NewClusterCommand(std cmdutil.Streams) *cobra.Command {
	return cmdutil.NewGroup("cluster", "Show the state of a cluster and change its members", "",
		newClusterStatusCommand(std), newClusterMembersCommand(std), newClusterAddCommand(std),
		newClusterPromoteCommand(std), newClusterDemoteCommand(std),
		newClusterRemoveCommand(std), newClusterMoveLeaderCommand(std), newClusterLeaveCommand(std), newClusterRotateKeysCommand(std),
		newClusterAutopilotCommand(std), newClusterReadsCommand(std), newClusterRetentionCommand(std), newClusterRecoverCommand(std),
		newClusterLevelCommand(std), newClusterLeasesCommand(std), newClusterSecretKeysCommand(std))
}

func newClusterMembersCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	return env.Command(&cobra.Command{
		Use: "members", Short: "List the members and their addresses", Args: cobra.NoArgs,
		Long: "List the members and their addresses, as a linearizable read. The format value prints\nonly the member IDs.",
	}, cmdutil.TableFormats, func(ctx context.Context, _ []string) error {
		members, err := cmdutil.Call(ctx, env, (*client.Client).ClusterMembers)
		if err != nil {
			return err
		}
		all := wire.FromMembers(members)
		switch env.Format {
		case "json":
			return output.PrintJSON(env.Out, all)
		case "jsonl":
			return output.PrintJSONLines(env.Out, all.Members)
		case "value":
			for i := range all.Members {
				fmt.Fprintln(env.Out, all.Members[i].ID)
			}
			return nil
		}
		rows := make([][]string, len(all.Members))
		for i, m := range all.Members {
			role := "voter"
			if m.Learner {
				role = "learner"
			}
			rows[i] = []string{
				m.ID, output.OrDash(m.Name), role, output.OrDash(strings.Join(m.PeerAddrs, ",")), output.OrDash(strings.Join(m.ClientAddrs, ",")),
			}
		}
		header := addPlacement([]string{"ID", "NAME", "ROLE", "PEER ADDRESSES", "CLIENT ADDRESSES"}, rows, all.Members)
		return output.PrintTable(env.Out, header, rows)
	})
}
