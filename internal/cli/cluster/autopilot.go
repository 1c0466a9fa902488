package cluster

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/input/flagvalue"
	"github.com/concord-kv/concord/internal/text/duration"
	"github.com/concord-kv/concord/kv"
)

const autopilotHelp = `Show or change the settings of the autopilot. The autopilot runs on the leader and
manages the members:

  - It promotes or demotes members until there are --voters voters, and spreads the
    voters over the zones. The other members are learners, which serve reads.
  - A new member with the name and address of an existing voter replaces that voter
    immediately, because the voter has lost its disk.
  - If a voter does not respond for --dead-after, a learner that has caught up takes its
    vote, and the voter becomes a learner. Without such a learner it remains a voter.
  - It removes a learner that does not respond for --remove-after. This member joins
    again when it returns.
  - It transfers the leadership to a voter in --leader-zone.

Only a lower --voters reduces the number of failures that the cluster survives. The
autopilot does nothing without a quorum.

Without flags the command prints the settings and the next planned change, or the
reason why a change is not possible. The format value prints on or off.`

func newClusterAutopilotCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	var enabled bool
	var voters int
	var deadAfter, removeAfter time.Duration
	var leaderZone string
	cmd := &cobra.Command{
		Use: "autopilot", Short: "Show or change how the cluster manages its members", Long: autopilotHelp,
		Example: "  concord cluster autopilot\n  concord cluster autopilot --voters 5 --dead-after 10m\n" +
			"  concord cluster autopilot --leader-zone eu-west-1a\n  concord cluster autopilot --enabled=false",
		Args:        cobra.NoArgs,
		Annotations: cmdutil.Properties(cmdutil.Writes),
	}
	cmd.Flags().BoolVar(&enabled, "enabled", true, "enable or disable the autopilot")
	cmd.Flags().IntVar(&voters, "voters", 0, "number of voters, an odd number; 0 means 3, or 5 if at least 5 members formed the cluster")
	cmd.Flags().Var(duration.Flag(&deadAfter, 0), "dead-after", "time without a response after which a member is replaced")
	cmd.Flags().Var(duration.Flag(&removeAfter, 0), "remove-after", "time without a response after which a learner is removed")
	cmd.Flags().StringVar(&leaderZone, "leader-zone", "", "zone in which the leader should be; an empty value removes the setting")
	flagvalue.OnZero(cmd.Flags(), flagvalue.Reject, "dead-after", "remove-after")
	flagvalue.OnEmpty(cmd.Flags(), flagvalue.Accept, "leader-zone")
	return env.Command(cmd, cmdutil.TableFormats, func(ctx context.Context, _ []string) error {
		change := client.AutopilotChange{
			Enabled: valueIfSet(cmd, "enabled", enabled), Voters: valueIfSet(cmd, "voters", voters),
			DeadAfter: valueIfSet(cmd, "dead-after", deadAfter), RemoveAfter: valueIfSet(cmd, "remove-after", removeAfter),
			LeaderZone: valueIfSet(cmd, "leader-zone", leaderZone),
		}
		a, err := cmdutil.Call(ctx, env, func(c *client.Client, ctx context.Context) (kv.AutopilotStatus, error) {
			if change == (client.AutopilotChange{}) {
				return c.Autopilot(ctx)
			}
			return c.ChangeAutopilot(ctx, change)
		})
		if err != nil {
			return err
		}
		return printAutopilot(&env.Printer, &a, change != (client.AutopilotChange{}))
	})
}

func valueIfSet[T any](cmd *cobra.Command, flag string, value T) *T {
	if !cmd.Flags().Changed(flag) {
		return nil
	}
	return &value
}

// printAutopilot prints the status of the autopilot. If the command has just changed the settings,
// it omits the planned membership changes, because they still reflect the old settings.
func printAutopilot(printer *cmdutil.Printer, a *kv.AutopilotStatus, changed bool) error {
	state := "off"
	if a.Enabled {
		state = "on"
	}
	if printer.Format != "table" {
		return printer.PrintValue(wire.FromAutopilot(a), state)
	}
	fmt.Fprintf(printer.Out, "The autopilot is %s. It maintains %s, and replaces members that do not respond for %s.\n",
		state, output.Count(a.Voters, "voter"), kv.FormatDuration(a.DeadAfter))
	if a.RemoveAfter != 0 {
		fmt.Fprintf(printer.Out, "It removes learners that do not respond for %s.\n", kv.FormatDuration(max(a.RemoveAfter, a.DeadAfter)))
	}
	if a.LeaderZone != "" {
		fmt.Fprintf(printer.Out, "It keeps the leader in zone %s.\n", a.LeaderZone)
	}
	if changed {
		fmt.Fprintln(printer.Out, "  'concord cluster autopilot' shows the planned changes.")
		return nil
	}
	for _, line := range a.Judgement {
		fmt.Fprintf(printer.Out, "  %s\n", line)
	}
	switch {
	case a.Leader == 0:
		fmt.Fprintln(printer.Out, "  The next change is unknown: there is no leader, or the leader has not reported the change yet.")
	case len(a.Judgement) == 0:
		fmt.Fprintln(printer.Out, "  No change is planned.")
	}
	return nil
}
