package history

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/kv"
)

const purgeHelp = `Remove the old values of a key, or of several keys, from the journals of all members. The
times and the authors of the changes remain. A purge cannot be undone; on a terminal, the
command asks for confirmation.

The current value does not change, and the history records it when it is replaced. To remove
a secret, first change or delete the key, and then purge it. The command states where copies
remain: in memory until the next compaction, in snapshots and the Raft log until these are
replaced, and in backups. If the history contains no change of the keys, the exit code is 3.`

// NewPurgeCommand returns the command 'concord purge'.
func NewPurgeCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	var keys cmdutil.RangeFlags
	cmd := &cobra.Command{
		Use: "purge KEY", Short: "Remove the old values of keys from the history", Long: purgeHelp, Args: cobra.ExactArgs(1),
		Example:     "  concord purge app/password --compact\n  concord purge --prefix secrets/",
		Annotations: cmdutil.Properties(cmdutil.Writes),
	}
	keys.AddFlags(cmd)
	compact := cmd.Flags().Bool("compact", false, "also delete the old revisions of all keys from memory; watches that lag behind then fail")
	env.AddYesFlag(cmd.Flags())
	return env.Command(cmd, cmdutil.ResultFormats, func(ctx context.Context, args []string) error {
		if err := cmdutil.CheckNotEmpty("KEY", args); err != nil {
			return err
		}
		key, end, err := selectKeys(&keys, args)
		if err != nil {
			return err
		}
		return env.WithClient(ctx, func(ctx context.Context, c *client.Client) error { return runPurge(ctx, env, c, key, end, *compact) })
	})
}

func runPurge(ctx context.Context, env *cmdutil.Env, c *client.Client, key, end []byte, compact bool) error {
	keys := cmdutil.RangeText(key, end)
	if env.Interactive() {
		if err := env.Confirm(ctx, "remove the old values of "+keys+" from the history; this cannot be undone"); err != nil {
			return err
		}
	}
	res, err := c.Purge(ctx, key, end)
	if errors.Is(err, kv.ErrKeyNotFound) {
		return usererr.WithHint(err, nothingPurgedHint(ctx, env, c, key, end))
	} else if err != nil {
		return err
	}
	if compact {
		if _, err := c.Compact(ctx, res.Revision); err != nil && !errors.Is(err, kv.ErrCompacted) {
			return fmt.Errorf("the values are purged, but the compaction has failed: %w", err)
		}
		res.Compacted = res.Revision
	}
	text := fmt.Sprintf("purged the old values of %s up to revision %d", keys, res.Revision)
	if err := env.PrintValue(wire.FromPurged(&res), text); err != nil {
		return err
	}
	fmt.Fprintln(env.Err, "Copies remain:")
	if current, err := c.Range(ctx, kv.Range{Key: key, End: end, CountOnly: true}); err != nil || current.Count > 0 {
		fmt.Fprintln(env.Err, "  the current values, which the history records when they are replaced")
	}
	if res.Compacted < res.Revision {
		fmt.Fprintf(env.Err, "  in memory, and readable, until the next compaction: %s\n", env.CommandLine("compact", fmt.Sprint(res.Revision)))
	}
	if len(res.Pending) > 0 {
		var names []string
		for _, m := range res.Pending {
			names = append(names, output.ReplaceUnprintable(cmp.Or(m.Name, m.ID.String())))
		}
		fmt.Fprintf(env.Err, "  in the journals of %s, until these members have processed the purge\n", strings.Join(names, ", "))
	}
	fmt.Fprintln(env.Err, "  in the snapshots and the Raft log of each member, until these are replaced")
	fmt.Fprintln(env.Err, "  in backups, and on the disks of removed members")
	return nil
}

// nothingPurgedHint returns advice for a user whose purge found nothing to remove from the history.
func nothingPurgedHint(ctx context.Context, env *cmdutil.Env, c *client.Client, key, end []byte) string {
	hint := "Check the spelling. 'concord history' lists the changes."
	if len(end) == 0 {
		hint = "Check the spelling. --prefix selects all keys that start with KEY."
	}
	revision := "REV"
	if current, err := c.Range(ctx, kv.Range{Key: key, End: end, CountOnly: true}); err == nil {
		revision = fmt.Sprint(current.Revision)
	}
	return hint + " Values from before the start of the history can remain in memory until the next compaction: " +
		env.CommandLine("compact", revision)
}
