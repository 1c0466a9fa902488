package keys

import (
	"context"
	"fmt"
	"io"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/input/flagvalue"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/kv"
)

const quotaHelp = `Limit the size and the number of the keys with a prefix. The cluster rejects a write that
would exceed a limit. A quota never rejects deletions, or writes that reduce the use.

The size is the total length of the current keys and values. Quotas do not nest.
See 'concord manual guides/quotas'.`

// NewQuotaCommand returns the command 'concord quota'.
func NewQuotaCommand(std cmdutil.Streams) *cobra.Command {
	return cmdutil.NewGroup("quota", "Limit the size and the number of the keys with a prefix", quotaHelp,
		newQuotaSetCommand(std), newQuotaListCommand(std), cmdutil.RemoveRuleCommand(std, "quota", (*client.Client).RemoveQuota))
}

func newQuotaSetCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	cmd := &cobra.Command{
		Use: "set PREFIX", Short: "Create or change a quota", Long: quotaHelp + "\n\nAn omitted flag keeps its limit.", Args: cobra.ExactArgs(1),
		Example:     "  concord quota set team-a/ --max-bytes 64MiB --max-keys 100000",
		Annotations: cmdutil.Properties(cmdutil.Writes),
	}
	var bytes flagvalue.ByteSize
	var keys flagvalue.NonNegative
	flags := cmd.Flags()
	flags.Var(&bytes, "max-bytes", "maximum size of the keys and values, such as 64MiB; 0 means no limit")
	flags.Var(&keys, "max-keys", "maximum number of keys; 0 means no limit")
	return env.Command(cmd, []string{"table", "json"}, func(ctx context.Context, args []string) error {
		change := kv.QuotaChange{Prefix: args[0]}
		if flags.Changed("max-bytes") {
			change.MaxBytes = new(int64(bytes))
		}
		if flags.Changed("max-keys") {
			change.MaxKeys = new(int64(keys))
		}
		if change.MaxBytes == nil && change.MaxKeys == nil {
			return usererr.Usagef("specify --max-bytes, --max-keys or both")
		}
		if err := cmdutil.CheckKey("prefix", change.Prefix); err != nil {
			return err
		}
		if err := cmdutil.CheckNoPattern(change.Prefix); err != nil {
			return err
		}
		return env.WithClient(ctx, func(ctx context.Context, c *client.Client) error { return setQuota(ctx, env, c, change) })
	})
}

func setQuota(ctx context.Context, env *cmdutil.Env, c *client.Client, change kv.QuotaChange) error {
	q, err := c.SetQuota(ctx, change)
	if err != nil {
		return err
	}
	if !strings.HasSuffix(q.Prefix, "/") {
		fmt.Fprintf(env.Err, "note: the prefix does not end with /, so the quota also applies to keys such as %q\n", q.Prefix+"2/x")
	}
	if q.Used() > 1 {
		fmt.Fprintln(env.Err, "warning: the prefix is above its quota; its keys remain, but clients cannot add data")
	}
	if env.Format == "json" {
		return output.PrintJSON(env.Out, wire.Quota(q))
	}
	return printQuotas(env.Out, []kv.Quota{q})
}

func newQuotaListCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	return env.Command(&cobra.Command{
		Use: "ls", Aliases: []string{"list"}, Short: "List the quotas with their use", Args: cobra.NoArgs,
		Example: "  concord quota ls",
	}, []string{"table", "json"}, func(ctx context.Context, _ []string) error {
		all, err := cmdutil.Call(ctx, env, (*client.Client).Quotas)
		if err != nil {
			return err
		} else if env.Format == "json" {
			return output.PrintJSON(env.Out, wire.FromQuotas(all))
		}
		return printQuotas(env.Out, all)
	})
}

func printQuotas(w io.Writer, all []kv.Quota) error {
	use := func(used, limit int64, format func(int64) string) string {
		if limit == 0 {
			return format(used)
		}
		return format(used) + " of " + format(limit)
	}
	var rows [][]string
	for _, q := range all {
		rows = append(rows, []string{
			output.Printable([]byte(q.Prefix)), use(q.Keys, q.MaxKeys, func(n int64) string { return strconv.FormatInt(n, 10) }),
			use(q.Bytes, q.MaxBytes, output.FormatBytes), fmt.Sprintf("%.0f%%", 100*q.Used()),
		})
	}
	return output.PrintTable(w, []string{"QUOTA", "KEYS", "SIZE", "USED"}, rows)
}
