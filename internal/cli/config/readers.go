package config

import (
	"cmp"
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/config/reload"
	"github.com/concord-kv/concord/internal/keys/keymirror"
	"github.com/concord-kv/concord/internal/keys/report"
	"github.com/concord-kv/concord/internal/text/quote"
	"github.com/concord-kv/concord/kv"
)

const reportUsage = "tell 'concord readers' and 'concord apply --wait' under this name which changes are accepted"

// newLoop returns the loop that applies configuration changes. The loop reports its status to the
// cluster under the given name, which comes from --report. The caller must close the loop's
// Reporter.
func newLoop(ctx context.Context, env *cmdutil.Env, c *client.Client, keys *keymirror.Tracker, command, name string) *reload.Loop {
	l := &reload.Loop{Changed: keys.Changed(), Print: func(problem string) { fmt.Fprintf(env.Err, "concord %s: %s\n", command, problem) }}
	l.Reporter = report.Start(ctx, c, name, func(err error) { l.Print("cannot report the state of the configuration: " + err.Error()) })
	return l
}

// NewReadersCommand returns the command 'concord readers'.
func NewReadersCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	return env.Command(&cobra.Command{
		Use: "readers [PREFIX]", Short: "List the programs that use a configuration, and what they have rejected",
		Long: "List the programs that report on keys with a prefix, such as 'concord run --report NAME'.\n" +
			"The last column also shows which instances of 'concord run --in-turn' wait for their turn.\n" +
			"The cluster verifies the caller. The programs state the other columns themselves.",
		Args: cobra.MaximumNArgs(1), Example: "  concord readers app/",
	}, []string{"table", "json"}, func(ctx context.Context, args []string) error {
		all, err := cmdutil.Call(ctx, env, func(c *client.Client, ctx context.Context) ([]kv.ConfigReader, error) {
			return c.Readers(ctx, cmp.Or(args...))
		})
		if err != nil {
			return err
		} else if env.Format == "json" {
			return output.PrintJSON(env.Out, wire.ConfigReaders{Readers: all})
		}
		var rows [][]string
		for _, r := range all {
			rejected := "-"
			if r.Rejected != 0 {
				rejected = fmt.Sprintf("revision %d: %s", r.Rejected, r.Reason)
			} else if report.IsWaiting(&r) {
				rejected = "- (" + report.WaitingReason + ")"
			}
			row := []string{r.Name, cmp.Or(r.Caller, "-"), r.Instance, fmt.Sprint(r.Revision), rejected}
			for i := range row {
				row[i] = quote.OneLine(row[i])
			}
			rows = append(rows, row)
		}
		return output.PrintTable(env.Out, []string{"NAME", "CALLER", "INSTANCE", "REVISION", "REJECTED"}, rows)
	})
}
