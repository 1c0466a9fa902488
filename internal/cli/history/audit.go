package history

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"text/tabwriter"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/kv"
)

const auditHelp = `List the changes of keys, users, roles, tokens, members and settings, from new to old,
without values. With KEY, the command lists only changes of these keys. It needs the role
root or concord:auth. If no change matches, the exit code is 3.

With --follow, it prints one JSON line per record from old to new, and runs until it is stopped.
A line with the field gap names missing records. --since applies only without a position.

Reads, failed logins and denied requests are not in the history.`

// auditBlock is the number of table rows that 'concord audit' buffers in order to align their
// columns.
const auditBlock = 10_000

// NewAuditCommand returns the command 'concord audit'.
func NewAuditCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	cmd := &cobra.Command{
		Use: "audit [KEY]", Short: "List the changes of keys, users, members and settings", Long: auditHelp, Args: cobra.MaximumNArgs(1),
		Annotations: cmdutil.Properties(cmdutil.LongRunningWith("follow"),
			cmdutil.SingleValue("author", "until", "series", "after", "position-file")),
		Example: "  concord audit --author alice --since 1d\n  concord audit --admin --limit 0 -o jsonl\n" +
			"  concord audit --follow --position-file audit.position >> audit.log",
	}
	list := newRecordList(env, cmd, 1000)
	admin := cmd.Flags().Bool("admin", false, "omit the changes of keys")
	var follow followOptions
	follow.addFlags(cmd.Flags())
	return env.Command(cmd, []string{"table", "json", "jsonl"}, func(ctx context.Context, args []string) error {
		q, err := list.query(args)
		if err != nil {
			return err
		}
		if err := follow.check(cmd.Flags(), env.Format); err != nil {
			return err
		}
		q.Audit = true
		if *admin && (len(args) > 0 || q.Series != 0) {
			return usererr.Usagef("--admin cannot be combined with KEY and --series")
		} else if *admin {
			q.Series, q.HideRoutine = kv.SeriesAdmin, false
		}
		if follow.on {
			return follow.run(ctx, env, q)
		}
		table, rows := tabwriter.NewWriter(env.Out, 0, 4, 2, ' ', 0), 0
		list.beforeNotes = table.Flush
		list.omitted = func(r *kv.HistoryRecord, text string) { fmt.Fprintf(table, "%d\t-\t-\t-\t%s\t-\n", r.Revision, text) }
		return list.print(ctx, q, func(r *kv.HistoryRecord, _ bool) (err error) {
			if rows == 0 {
				fmt.Fprintln(table, "REVISION\tTIME\tAUTHOR\tSOURCE\tCHANGE\tMESSAGE")
			}
			for _, change := range auditChanges(r) {
				fmt.Fprintf(table, "%d\t%s\t%s\t%s\t%s\t%s\n", r.Revision, cmdutil.LocalTime(r.Time), authorText(&r.Author),
					sourceText(&r.Author), change, output.OrDash(noteText(&r.Author)))
				rows++
				if rows%auditBlock == 0 {
					err = cmp.Or(err, table.Flush())
				}
			}
			return err
		})
	})
}

func auditChanges(r *kv.HistoryRecord) (all []string) {
	if a := r.Admin; a != nil {
		text := strings.TrimSpace(a.Action + " " + a.Target)
		if a.Details != "" {
			text += ": " + a.Details
		}
		return []string{output.ReplaceUnprintable(text)}
	}
	for _, c := range r.Changes {
		all = append(all, "key "+wire.ChangeName(c.Prev, c.New)+" "+output.Printable(c.Key)+lifetimeNote(&c))
	}
	return all
}
