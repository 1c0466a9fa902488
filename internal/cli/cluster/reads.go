package cluster

import (
	"context"
	"fmt"
	"math"
	"time"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/input/flagvalue"
	"github.com/concord-kv/concord/internal/text/duration"
	"github.com/concord-kv/concord/kv"
)

const retentionHelp = `Show or change how long old revisions stay in memory.

Old revisions in memory are required to resume watches, and for reads of etcd's clients at
earlier revisions. Requests before the oldest retained revision fail with "compacted". The
history on disk has its own settings; see 'concord cluster history'.

Without flags the command prints the settings. The format value prints only the time.`

const readsHelp = `Show or change whether the leader can serve reads without a quorum.

With --leader-reads, the leader responds to reads with --consistency leader without
contacting the other members. These reads are faster. They are linearizable as long as
the speeds of the members' clocks differ by less than one eighth. Without
--leader-reads, such reads are the same as reads with --consistency strong.

Without flags the command prints the settings. The format value prints only how long old
revisions are retained; 'concord cluster retention' changes that.`

func newClusterReadsCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	cmd := &cobra.Command{
		Use: "reads", Short: "Show or change whether the leader serves reads without a quorum", Long: readsHelp,
		Example:     "  concord cluster reads\n  concord cluster reads --leader-reads",
		Args:        cobra.NoArgs,
		Annotations: cmdutil.Properties(cmdutil.Writes),
	}
	leader := cmd.Flags().Bool("leader-reads", false, "allow the leader to serve reads with --consistency leader without a quorum")
	return env.Command(cmd, cmdutil.TableFormats, func(ctx context.Context, _ []string) error {
		rules, err := changeReadRules(ctx, env, kv.ReadChange{LeaderReads: valueIfSet(cmd, "leader-reads", *leader)})
		if err != nil {
			return err
		}
		return printReads(&env.Printer, rules, true)
	})
}

func newClusterRetentionCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	cmd := &cobra.Command{
		Use: "retention", Short: "Show or change how long old revisions stay in memory", Long: retentionHelp, Args: cobra.NoArgs,
		Example:     "  concord cluster retention\n  concord cluster retention --time 1h --size 1GiB",
		Annotations: cmdutil.Properties(cmdutil.Writes),
	}
	var history time.Duration
	var historyBytes flagvalue.ByteSize
	cmd.Flags().Var(duration.Flag(&history, 0), "time", "time for which old revisions are retained in memory")
	cmd.Flags().Var(&historyBytes, "size",
		"maximum size of old revisions, for example 256MiB; if the current keys are larger, their size is the limit")
	return env.Command(cmd, cmdutil.TableFormats, func(ctx context.Context, _ []string) error {
		change := kv.ReadChange{History: valueIfSet(cmd, "time", history), HistoryBytes: valueIfSet(cmd, "size", int64(historyBytes))}
		rules, err := changeReadRules(ctx, env, change)
		if err != nil {
			return err
		}
		return printReads(&env.Printer, rules, false)
	})
}

// changeReadRules applies a change, which can be empty, and returns the resulting settings.
func changeReadRules(ctx context.Context, env *cmdutil.Env, change kv.ReadChange) (kv.ReadRules, error) {
	return cmdutil.Call(ctx, env, func(c *client.Client, ctx context.Context) (kv.ReadRules, error) {
		if change != (kv.ReadChange{}) {
			if err := c.ChangeReadRules(ctx, change); err != nil {
				return kv.ReadRules{}, err
			}
		}
		return c.ReadRules(ctx)
	})
}

func printReads(printer *cmdutil.Printer, r kv.ReadRules, withLeader bool) error {
	retention := kv.FormatDuration(r.History)
	if printer.Format != "table" {
		return printer.PrintValue(wire.FromReadRules(r), retention)
	}
	history := "for " + retention + ", up to " + flagvalue.ByteSize(r.HistoryBytes).String() +
		" or the size of the current keys, whichever is larger"
	if r.HistoryBytes == math.MaxInt64 {
		history = "as configured on the command lines of the members"
	}
	if _, err := fmt.Fprintf(printer.Out, "Old revisions are retained %s.\n", history); err != nil || !withLeader {
		return err
	}
	quorum := "require a quorum, as with --consistency strong"
	if r.LeaderReads {
		quorum = "are served by the leader without a quorum"
	}
	_, err := fmt.Fprintf(printer.Out, "Reads with --consistency leader %s.\n", quorum)
	return err
}
