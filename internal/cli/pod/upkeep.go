package pod

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"slices"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/kv"
)

func newShrinkCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	cmd := &cobra.Command{
		Use: "shrink REPLICAS", Short: "Remove the members that a lower number of replicas would stop",
		Args: cobra.ExactArgs(1), Example: "  concord pod shrink 3",
	}
	env.AddConnectionFlags(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		p, err := findPod()
		replicas, _ := strconv.Atoi(args[0])
		if err != nil || replicas <= p.number {
			return cmp.Or(err, usererr.Usagef("REPLICAS must be a number above %d, so that this pod remains", p.number))
		}
		if !cmd.Flags().Changed("timeout") {
			env.Timeout = time.Minute // a removal can include a change of the leader
		}
		return env.WithClient(cmd.Context(), func(ctx context.Context, c *client.Client) error { return p.shrink(ctx, std, c, replicas) })
	}
	return cmd
}

func (p pod) shrink(ctx context.Context, std cmdutil.Streams, c *client.Client, replicas int) error {
	members, err := c.ClusterMembers(ctx)
	if err != nil {
		return err
	}
	goes := func(m kv.Member) bool {
		set, number := splitName(m.Name)
		return set == p.set && number >= replicas
	}
	// Process the learners before the voters. Otherwise the cluster could replace a removed voter
	// by promoting a learner that must also be removed.
	slices.SortStableFunc(members, func(a, b kv.Member) int { return cmp.Compare(fmt.Sprint(b.Learner), fmt.Sprint(a.Learner)) })
	remaining := len(members)
	for _, m := range members {
		// Promote this pod's member first, because all current voters may have to be removed, and a
		// cluster cannot remove its last voter.
		if m.Learner && m.Name == p.name {
			if _, err := c.ClusterPromote(ctx, m.ID.String()); err != nil {
				return fmt.Errorf("promote %s: %w", m.Name, err)
			}
		}
		if goes(m) {
			if _, err := c.ClusterRemove(ctx, m.ID.String()); err != nil {
				return fmt.Errorf("remove %s: %w", m.Name, err)
			}
			fmt.Fprintln(std.Out, "removed", m.Name)
			remaining--
		}
	}
	pilot, err := c.Autopilot(ctx)
	if voters := max(3, (remaining-1)|1); err == nil && pilot.Voters > voters {
		_, err = c.ChangeAutopilot(ctx, client.AutopilotChange{Voters: &voters})
	}
	if err == nil {
		fmt.Fprintf(std.Out, "Now set replicas to %d.\n", replicas)
	}
	return err
}

func newPruneCommand(std cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use: "prune", Short: "Delete the data that this pod had before a restore or recovery",
		Args: cobra.NoArgs, Example: "  concord pod prune --yes",
	}
	yes := cmd.Flags().Bool("yes", false, "delete the directories, instead of listing them")
	cmd.RunE = func(*cobra.Command, []string) error {
		_, outside := findPod()
		current, err := readNumber(generationFile)
		if err = cmp.Or(outside, err); err != nil {
			return err
		}
		for _, dir := range olderDirs(dataDir(current)) {
			if !*yes {
				fmt.Fprintln(std.Out, "--yes would delete", dir)
			} else if err := os.RemoveAll(dir); err != nil {
				return err
			} else {
				fmt.Fprintln(std.Out, "deleted", dir)
			}
		}
		return nil
	}
	return cmd
}
